//! Derives `instance` for a resource without `service.instance.id`. Senders that differ only in
//! their host, pod or process would otherwise write to the same series. See ADR 0082.

use crate::defect::Defect;
use crate::messages::Attribute;
use crate::settings::Promotion;
use crate::value::put_value;

/// What an attribute says about a sender. `instance` has one value for each, in this order.
#[derive(Clone, Copy)]
enum Level {
    Environment,
    Cluster,
    Namespace,
    /// A pod, task or function, which is unique without its host.
    Pod,
    Host,
    /// Cloned machines share their name.
    HostId,
    Container,
    Process,
}

const LEVELS: usize = Level::Process as usize + 1;

/// Sorted by level. The first attribute of a level that the resource has counts.
const KEYS: [(&[u8], Level); 17] = [
    (b"deployment.environment.name", Level::Environment),
    (b"deployment.environment", Level::Environment),
    (b"k8s.cluster.name", Level::Cluster),
    (b"k8s.cluster.uid", Level::Cluster),
    (b"k8s.namespace.name", Level::Namespace),
    (b"k8s.pod.name", Level::Pod),
    (b"k8s.pod.uid", Level::Pod),
    (b"k8s.pod.ip", Level::Pod),
    (b"aws.ecs.task.arn", Level::Pod),
    (b"faas.instance", Level::Pod),
    (b"host.name", Level::Host),
    (b"k8s.node.name", Level::Host),
    (b"host.id", Level::HostId),
    (b"k8s.container.name", Level::Container),
    (b"container.name", Level::Container),
    (b"container.id", Level::Container),
    (b"process.pid", Level::Process),
];

/// The encoded values that one resource has for these keys.
#[derive(Default)]
pub(crate) struct Origin<'a> {
    values: [Option<&'a [u8]>; KEYS.len()],
    /// An attribute that is called `instance` itself.
    given: Option<&'a [u8]>,
}

impl<'a> Origin<'a> {
    pub(crate) fn offer(&mut self, attribute: Attribute<'a>) {
        if let Some(at) = KEYS.iter().position(|(key, _)| *key == attribute.key) {
            self.values[at].get_or_insert(attribute.value);
        } else if attribute.key == b"instance" {
            self.given.get_or_insert(attribute.value);
        }
    }

    /// Fills the empty `out` with the value of `instance`, if the resource has one.
    pub(crate) fn put_instance(
        &self,
        out: &mut Vec<u8>,
        promotion: &Promotion,
    ) -> Result<(), Defect> {
        put_value(out, self.given.unwrap_or_default())?;
        if !out.is_empty() {
            return Ok(());
        }
        let mut chosen = [None; LEVELS];
        for ((key, level), value) in KEYS.into_iter().zip(self.values) {
            put_value(out, value.unwrap_or_default())?;
            if let Some(value) = value.filter(|_| !out.is_empty()) {
                chosen[level as usize].get_or_insert(Attribute { key, value });
            }
            out.clear();
        }
        if chosen[Level::Pod as usize].is_some() {
            // A Collector may add its own host, which would split a pod's series among gateways.
            chosen[Level::Host as usize..=Level::HostId as usize].fill(None);
        }
        for attribute in chosen.into_iter().flatten().filter(|it| !promotion.takes(it.key)) {
            if !out.is_empty() {
                out.push(b'/');
            }
            put_value(out, attribute.value)?;
        }
        Ok(())
    }
}
