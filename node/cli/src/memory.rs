//! The memory that this process may use.

use std::path::Path;

/// Where control groups of version 2 are mounted.
const CGROUPS: &str = "/sys/fs/cgroup";
/// Where those of version 1 are mounted that limit memory.
const CGROUPS_V1: &str = "/sys/fs/cgroup/memory";
/// Assumed if no file can be read.
const UNKNOWN_BYTES: u64 = 4 << 30;

/// Gives the text of a file, if there is one.
type Read<'a> = &'a dyn Fn(&Path) -> Option<String>;

/// Memory of the machine, or the least limit of the groups that this process is in.
pub(super) fn memory_bytes(read: Read<'_>) -> u64 {
    let groups = read(Path::new("/proc/self/cgroup")).unwrap_or_default();
    // Above `memory.high` the kernel slows the process down to a crawl.
    let limits = [
        least(read, CGROUPS, group_of(&groups, ""), "memory.max"),
        least(read, CGROUPS, group_of(&groups, ""), "memory.high"),
        least(read, CGROUPS_V1, group_of(&groups, "memory"), "memory.limit_in_bytes"),
        machine_bytes(read),
    ];
    limits.into_iter().flatten().min().unwrap_or(UNKNOWN_BYTES)
}

/// The group of this process, from lines such as `7:cpu,memory:/a/b`. Version 2 names no
/// controller.
fn group_of<'a>(groups: &'a str, controller: &str) -> &'a str {
    let mut lines = groups.lines().filter_map(|line| line.split_once(':')?.1.split_once(":/"));
    let line = lines.find(|(names, _)| names.split(',').any(|name| name == controller));
    line.map_or("", |(_, group)| group)
}

/// The least number in this file of a group and of the groups above it.
fn least(read: Read<'_>, mount: &str, group: &str, file: &str) -> Option<u64> {
    let own = Path::new(mount).join(group);
    let within = own.ancestors().take_while(|group| group.starts_with(mount));
    within.filter_map(|group| number(read, &group.join(file))).min()
}

fn number(read: Read<'_>, path: &Path) -> Option<u64> {
    read(path)?.trim().parse().ok()
}

fn machine_bytes(read: Read<'_>) -> Option<u64> {
    let text = read(Path::new("/proc/meminfo"))?;
    let total = text.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
    total.trim().strip_suffix(" kB")?.parse::<u64>().ok()?.checked_mul(1024)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_least_limit_counts() {
        let machine = ("/proc/meminfo", "MemFree: 1 kB\nMemTotal:  8388608 kB\n");
        let service = ("/proc/self/cgroup", "0::/system.slice/granary.service\n");
        let own = "/sys/fs/cgroup/system.slice/granary.service/memory.max";
        let high = "/sys/fs/cgroup/system.slice/granary.service/memory.high";
        let service_v1 = ("/proc/self/cgroup", "9:cpu:/a\n7:memory:/b/granary.service\n0::/c\n");
        let own_v1 = "/sys/fs/cgroup/memory/b/granary.service/memory.limit_in_bytes";
        let root_v1 = "/sys/fs/cgroup/memory/memory.limit_in_bytes";
        let table: [(&[(&str, &str)], u64); 9] = [
            (&[machine, service, (own, "max\n"), (high, "1073741824\n")], 1 << 30),
            (&[machine, service_v1, (own_v1, "1073741824\n")], 1 << 30),
            // A container has its own group at the top of the mount.
            (&[machine, service_v1, (root_v1, "1073741824\n")], 1 << 30),
            (&[], UNKNOWN_BYTES),
            (&[machine], 8 << 30),
            (&[machine, ("/sys/fs/cgroup/memory.max", "1073741824\n")], 1 << 30),
            (&[machine, (root_v1, "9223372036854771712\n")], 8 << 30),
            (&[machine, service, (own, "max\n")], 8 << 30),
            (
                &[
                    machine,
                    service,
                    (own, "2147483648\n"),
                    ("/sys/fs/cgroup/system.slice/memory.max", "4294967296\n"),
                ],
                2 << 30,
            ),
        ];
        for (files, expected) in table {
            let bytes = memory_bytes(&|path| {
                let file = files.iter().find(|(name, _)| Path::new(name) == path);
                file.map(|(_, text)| (*text).to_owned())
            });
            assert_eq!(bytes, expected, "{files:?}");
        }
    }
}
