//! The users of `--http.config`: who they are, and what they may do.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use aws_lc_rs::digest::{Context, SHA256, digest};
use journal::Blocking;
use journal::files::Files;
use parking_lot::Mutex;
use proto::TenantName;
use rustls::pki_types::{CertificateDer, ServerName};
use serde::{Deserialize, Serialize};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::time::{Instant, timeout_at};

use super::certificate::TenantField;
use super::identity::{Grant, Identity};
use super::issuers::{Issuers, TokenError};
use proto::scope::TenantScope;

/// Passwords that are checked at the same time: each takes a core for a while.
const CHECKS_MAX: usize = 2;
/// Longest wait for the check of a password.
const CHECK_PATIENCE: Duration = Duration::from_secs(5);
/// Wrong logins that are remembered.
const REFUSED_MAX: usize = 1024;
/// Queues for checks. A name has one of them, so guesses for it take one check at a time.
const QUEUES: usize = 64;
/// A SHA-256 digest.
pub(super) type Digest = [u8; 32];

/// What a user may do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Permission {
    Write,
    Read,
    Rules,
    /// Change routes, members and hashrings, and delete the user's own tenants. Changes that may
    /// destroy the samples of other tenants also need [`Tenants::All`].
    Admin,
    /// Delete series.
    Delete,
}

impl Permission {
    pub const ALL: [Permission; 5] =
        [Self::Write, Self::Read, Self::Rules, Self::Admin, Self::Delete];
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Tenants {
    /// All, also new ones.
    All,
    /// These.
    Some(BTreeSet<TenantName>),
}

/// Who sent a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Caller {
    /// Name of the user; empty if nobody has to log in.
    pub name: String,
    pub tenants: Tenants,
    /// What it may do.
    pub permissions: BTreeSet<Permission>,
}

impl Caller {
    /// The caller if nobody has to log in: it may do everything.
    pub fn anyone() -> Caller {
        Caller::of_all_tenants("")
    }

    /// A user that may do everything.
    pub fn of_all_tenants(name: &str) -> Caller {
        let permissions =
            [Permission::Write, Permission::Read, Permission::Rules, Permission::Admin].into();
        Caller { name: name.to_owned(), tenants: Tenants::All, permissions }
    }

    pub fn may(&self, permission: Permission) -> bool {
        self.permissions.contains(&permission)
    }

    pub fn may_name(&self, tenant: &TenantName) -> bool {
        match &self.tenants {
            Tenants::All => true,
            Tenants::Some(tenants) => tenants.contains(tenant),
        }
    }
}

/// How a caller says who it is.
#[derive(Clone, Debug)]
pub enum Credentials {
    Password(String, String),
    /// A secret that names the user, too.
    Token(String),
    /// A certificate that the CA of the clients has signed.
    Certificate(CertificateDer<'static>),
}

/// Too many passwords wait to be checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("too many logins at once")]
pub struct Busy;

/// Users by what they log in with.
#[derive(Debug, Default)]
pub struct UserList {
    /// Hashes of passwords by name.
    pub(super) passwords: BTreeMap<String, (String, Arc<Identity>)>,
    /// By the digest of their token.
    pub(super) tokens: BTreeMap<Digest, Arc<Identity>>,
    /// By a name in their certificate.
    pub(super) certificates: Vec<(ServerName<'static>, Arc<Identity>)>,
    pub issuers: Arc<Issuers>,
    /// The field that names the tenant in certificates of clients that are no users.
    pub tenant_field: Option<TenantField>,
}

impl UserList {
    /// Whether nobody has to log in.
    pub fn is_empty(&self) -> bool {
        self.passwords.is_empty()
            && self.tokens.is_empty()
            && self.certificates.is_empty()
            && self.issuers.is_empty()
            && self.tenant_field.is_none()
    }
}

/// The users of a node. They may change while it runs.
pub struct Users {
    list: watch::Sender<Arc<UserList>>,
    checked: Arc<Mutex<CheckedLogins>>,
    /// Makes the digests of logins useless elsewhere.
    salt: [u8; 32],
    queues: [Arc<Semaphore>; QUEUES],
    checks: Arc<Semaphore>,
}

/// Digests of logins with a password: a check with bcrypt takes long.
#[derive(Default)]
struct CheckedLogins {
    /// The right one of each user.
    accepted: BTreeMap<String, Digest>,
    /// The newest wrong ones: a sender with an old password tries it again and again.
    refused: VecDeque<Digest>,
}

impl CheckedLogins {
    /// `None` if the login needs a check.
    fn is_right(&self, name: &str, login: &Digest) -> Option<bool> {
        if self.accepted.get(name) == Some(login) {
            return Some(true);
        }
        self.refused.contains(login).then_some(false)
    }

    fn add(&mut self, name: String, login: Digest, is_right: bool) {
        if is_right {
            self.accepted.insert(name, login);
        } else {
            self.refused.truncate(REFUSED_MAX - 1);
            self.refused.push_front(login);
        }
    }
}

impl fmt::Debug for Users {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Users").finish_non_exhaustive()
    }
}

impl Default for Users {
    fn default() -> Users {
        Users::new(UserList::default())
    }
}

impl Users {
    /// These users; if there are none, nobody has to log in.
    pub fn new(list: UserList) -> Users {
        Users {
            list: watch::Sender::new(Arc::new(list)),
            checked: Arc::default(),
            salt: rand::random(),
            queues: std::array::from_fn(|_| Arc::new(Semaphore::new(1))),
            checks: Arc::new(Semaphore::new(CHECKS_MAX)),
        }
    }

    pub fn replace(&self, mut list: UserList) {
        if let Some(issuers) = Arc::get_mut(&mut list.issuers) {
            issuers.inherit_keys(&self.issuers());
        }
        self.list.send_replace(Arc::new(list));
    }

    /// Whether a user of this name logs in with a password.
    pub fn has(&self, name: &str) -> bool {
        self.list.borrow().passwords.contains_key(name)
    }

    /// The user of the file with this name. Without users, anybody may do anything.
    pub fn named(&self, name: &str) -> Option<Arc<Identity>> {
        let list = self.list.borrow();
        let all = list.passwords.values().map(|(_, user)| user).chain(list.tokens.values());
        let mut all = all.chain(list.certificates.iter().map(|(_, user)| user));
        let found = all.find(|user| user.name == name).cloned();
        found.or_else(|| (list.is_empty() && name.is_empty()).then(|| Identity::anyone().into()))
    }

    pub fn has_passwords(&self) -> bool {
        !self.list.borrow().passwords.is_empty()
    }

    pub fn issuers(&self) -> Arc<Issuers> {
        self.list.borrow().issuers.clone()
    }

    /// Fetches the keys of the issuers until it is dropped, and saves them in `folder`.
    pub async fn keep_keys_current(
        self: Arc<Users>,
        files: Arc<dyn Files>,
        blocking: Blocking,
        folder: PathBuf,
    ) {
        let mut lists = self.list.subscribe();
        loop {
            let issuers = lists.borrow_and_update().issuers.clone();
            let fetching = async {
                issuers.keep_keys_current(&files, &blocking, &folder).await;
                std::future::pending().await
            };
            tokio::select! {
                biased;
                _ = lists.changed() => {}
                () = fetching => {}
            }
        }
    }

    /// The tenants and permissions of each user and rule as JSON, without any credentials.
    pub fn rights(&self) -> String {
        let list = self.list.borrow().clone();
        let passwords = list.passwords.values().map(|(_, user)| user);
        let certificates = list.certificates.iter().map(|(_, user)| user);
        let rights = passwords
            .chain(list.tokens.values())
            .chain(certificates)
            .map(|user| (user.name.clone(), user.grants().iter().map(Grant::describe).collect()));
        serde_json::Value::from_iter(rights.chain(list.issuers.describe())).to_string()
    }

    /// Whether nobody has to log in.
    pub fn is_empty(&self) -> bool {
        self.list.borrow().is_empty()
    }

    /// The user of the file with these credentials; `None` if they are wrong. It does not know the
    /// users of issuers, and those whom selectors restrict.
    ///
    /// # Errors
    /// Too many passwords wait to be checked.
    pub async fn identify(
        &self,
        credentials: Credentials,
        blocking: &Blocking,
    ) -> Result<Option<Arc<Caller>>, Busy> {
        let user = self.user_of(credentials, blocking).await?;
        Ok(user.and_then(|user| user.caller(&Permission::ALL)))
    }

    /// The user of the file with these credentials.
    pub async fn user_of(
        &self,
        credentials: Credentials,
        blocking: &Blocking,
    ) -> Result<Option<Arc<Identity>>, Busy> {
        let list = self.list.borrow().clone();
        match credentials {
            Credentials::Token(token) => Ok(list.tokens.get(&digest_of_token(&token)).cloned()),
            Credentials::Certificate(certificate) => Ok(named_by(&certificate, &list)),
            Credentials::Password(name, password) => {
                self.check_password(&list, name, password, blocking).await
            }
        }
    }

    /// The user of the file or of an issuer with this token.
    pub async fn bearer_of(
        &self,
        token: &str,
        now_ms: i64,
    ) -> Result<Option<Arc<Identity>>, TokenError> {
        let list = self.list.borrow().clone();
        let digest = digest_of_token(token);
        match list.tokens.get(&digest) {
            Some(user) => Ok(Some(user.clone())),
            None => list.issuers.identify(token, digest, now_ms).await,
        }
    }

    async fn check_password(
        &self,
        list: &UserList,
        name: String,
        password: String,
        blocking: &Blocking,
    ) -> Result<Option<Arc<Identity>>, Busy> {
        let user = list.passwords.get(&name);
        // An unknown name takes as long as a known one, so that time tells nobody who exists.
        let Some((hash, _)) = user.or_else(|| list.passwords.values().next()) else {
            return Ok(None);
        };
        let hash = hash.clone();
        let caller = user.map(|(_, caller)| caller.clone());
        let exists = caller.is_some();
        // A new password or a new user makes old digests unknown.
        let login = self.digest_of(&[&name, if exists { &hash } else { "" }, &password]);
        if let Some(is_right) = self.checked.lock().is_right(&name, &login) {
            return Ok(caller.filter(|_| is_right));
        }
        let deadline = Instant::now() + CHECK_PATIENCE;
        let queue = usize::from(digest(&SHA256, name.as_bytes()).as_ref()[0]) % QUEUES;
        let turn = permit(&self.queues[queue], deadline).await?;
        // All connections of a client come at once, and one check is enough for them.
        if let Some(is_right) = self.checked.lock().is_right(&name, &login) {
            return Ok(caller.filter(|_| is_right));
        }
        let core = permit(&self.checks, deadline).await?;
        let checked = self.checked.clone();
        let check = blocking.run(move || {
            // A client that goes away does not end the check.
            let _permits = [turn, core];
            let is_right = matches!(bcrypt::verify(password, &hash), Ok(true)) && exists;
            checked.lock().add(name, login, is_right);
            is_right
        });
        let is_right = check.await == Some(true);
        Ok(caller.filter(|_| is_right))
    }

    fn digest_of(&self, texts: &[&str]) -> Digest {
        let mut context = Context::new(&SHA256);
        context.update(&self.salt);
        for text in texts {
            context.update(&(text.len() as u64).to_le_bytes());
            context.update(text.as_bytes());
        }
        let mut out = Digest::default();
        out.copy_from_slice(context.finish().as_ref());
        out
    }
}

pub(super) fn digest_of_token(token: &str) -> Digest {
    digest(&SHA256, token.as_bytes()).as_ref().try_into().expect("SHA-256 has 32 bytes")
}

async fn permit(of: &Arc<Semaphore>, deadline: Instant) -> Result<OwnedSemaphorePermit, Busy> {
    timeout_at(deadline, of.clone().acquire_owned()).await.map_err(|_| Busy)?.map_err(|_| Busy)
}

/// The user whose name a certificate carries, or else a client of the tenant that it names. The
/// handshake has checked the certificate.
fn named_by(certificate: &CertificateDer<'_>, list: &UserList) -> Option<Arc<Identity>> {
    let names = webpki::EndEntityCert::try_from(certificate).ok()?;
    let mut users = list.certificates.iter();
    if let Some((_, user)) =
        users.find(|(name, _)| names.verify_is_valid_for_subject_name(name).is_ok())
    {
        return Some(user.clone());
    }
    let tenant =
        TenantName::new(&super::certificate::tenant_in(list.tenant_field?, certificate)?).ok()?;
    let name = format!("of tenant {tenant}");
    let rule = "--receive.tenant-certificate-field".to_owned();
    let grant =
        Grant::new(rule, TenantScope::Only([tenant].into()), [Permission::Write, Permission::Read]);
    Some(Arc::new(Identity::new(name, "certificate", vec![grant])))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_newest_wrong_logins_are_remembered() {
        let mut checked = CheckedLogins::default();
        checked.add("a".to_owned(), [0; 32], true);
        checked.add("a".to_owned(), [1; 32], false);
        assert_eq!(checked.is_right("a", &[1; 32]), Some(false));
        for _ in 0..REFUSED_MAX {
            checked.add("b".to_owned(), [2; 32], false);
        }
        assert_eq!(checked.is_right("a", &[1; 32]), None);
        assert_eq!(checked.is_right("a", &[0; 32]), Some(true));
    }
}
