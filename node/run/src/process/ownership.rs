//! Files that root writes, as under `sudo`, where a node runs as another user. That node can
//! neither change nor delete them.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

pub struct Owner {
    user: u32,
    group: u32,
}

impl Owner {
    /// The owner of a folder, if this process is root and the owner is not.
    pub fn unless_root(folder: &Path) -> Option<Owner> {
        let metadata = folder.metadata().ok()?;
        // SAFETY: the call has no arguments and cannot fail.
        let is_root = unsafe { libc::geteuid() } == 0;
        let owner = Owner { user: metadata.uid(), group: metadata.gid() };
        (is_root && owner.user != 0).then_some(owner)
    }

    /// The same for a data directory, whose top may be a mount point of root.
    pub fn of_data_directory(path: &Path) -> Option<Owner> {
        let created = path.join("cluster");
        Owner::unless_root(if created.exists() { &created } else { path })
    }

    pub fn warning(&self, folder: &Path) -> String {
        let Owner { user, group } = self;
        let folder = folder.display();
        format!(
            "this process runs as root, but {folder} belongs to the user {user}. A node of that \
             user cannot change or delete the new files until you run: chown -R {user}:{group} \
             {folder}"
        )
    }

    /// Makes the whole process continue as this user, unless the user cannot reach the folder, as
    /// on a disk that is mounted below `/root`.
    pub fn try_assume(&self, folder: &Path) -> bool {
        // SAFETY: the calls take no pointers.
        let has_changed =
            unsafe { libc::setegid(self.group) == 0 && libc::seteuid(self.user) == 0 };
        let has_access = has_changed && std::path::absolute(folder).is_ok_and(|it| it.is_dir());
        if !has_access {
            // SAFETY: as above. The real user is still root, so this cannot fail.
            unsafe { libc::seteuid(0) };
        }
        has_access
    }
}
