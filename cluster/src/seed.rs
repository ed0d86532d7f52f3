//! An entry of `--cluster.seeds`: one node, or a name in DNS with one of Thanos' prefixes.

/// A seed without its prefix.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Seed<'a> {
    /// `host:port`: one node.
    Plain(&'a str),
    /// `dns+host:port`: a node at each address of the host.
    Addresses(&'a str),
    /// `dnssrv+service`: a node at each address of each SRV record's target.
    ServiceAddresses(&'a str),
    /// `dnssrvnoa+service`: a node for each SRV record, dialed by its name.
    ServiceNames(&'a str),
}

impl Seed<'_> {
    /// Splits off the prefix. Does not check the rest.
    pub fn of(text: &str) -> Seed<'_> {
        match text.split_once('+') {
            Some(("dns", rest)) => Seed::Addresses(rest),
            Some(("dnssrv", rest)) => Seed::ServiceAddresses(rest),
            Some(("dnssrvnoa", rest)) => Seed::ServiceNames(rest),
            _ => Seed::Plain(text),
        }
    }

    /// Checks that these seeds may found a cluster. Founders are more than half of the seeds, so
    /// the number of seeds must not change.
    pub fn check_founding(seeds: &[String]) -> Result<(), String> {
        match seeds.iter().find(|seed| !matches!(Seed::of(seed), Seed::Plain(_))) {
            None => Ok(()),
            Some(seed) => Err(format!(
                "the seed {seed} can join a cluster, but cannot found one: new nodes that DNS \
                 shows without the old ones would found a second cluster. Name each founder in \
                 --cluster.seeds, or leave out --cluster.bootstrap-expect"
            )),
        }
    }
}
