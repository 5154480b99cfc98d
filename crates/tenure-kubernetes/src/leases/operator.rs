//! Operator requests on a Lease: asking for a handover, and listing missing RBAC permissions.

use hyper::{Method, StatusCode};
use serde_json::json;
use tenure_core::{
    ElectionName, Token,
    backend::{
        StoreError,
        expiry_tracker::{CasResponse, Holder},
    },
};

use super::{Leases, MAX_ATTEMPTS};
use crate::{dial::unavailable, object};

impl Leases {
    /// Asks the holder to resign, with an annotation that leaves `spec` unchanged. Returns the
    /// holder's token. Writes nothing if that token differs from `if_token`.
    pub(crate) async fn request_handover(
        &self,
        election: ElectionName,
        if_token: Option<Token>,
    ) -> Result<Option<Token>, StoreError> {
        let entry = self.entry(&election);
        let path = format!("{}/{}", self.path(), entry.name);
        for _ in 0..MAX_ATTEMPTS {
            let CasResponse::Read(Some(lease)) = self.read(&entry).await? else { return Ok(None) };
            let token = match &lease.holder {
                Holder::Candidate(_, leader) => leader.token,
                Holder::Stranger(_, leader) => {
                    let reason =
                        format!("{} uses another elector: stop its pod instead", leader.id);
                    return Err(StoreError::Refused { why: reason });
                }
                Holder::Nobody(_) | Holder::Blank | Holder::Nameless(_) => return Ok(None),
            };
            if if_token.is_some_and(|expected| expected != token) {
                return Ok(Some(token));
            }
            let mut updated = (*lease.document).clone();
            object::annotate(&mut updated, object::RESIGN, Some(token.to_string()));
            if let CasResponse::Written(_) =
                self.write(&entry, Method::PUT, &path, &updated).await?
            {
                return Ok(Some(token));
            }
        }
        Err(unavailable(&"too many conflicts while updating the Lease"))
    }

    pub(crate) async fn missing_permissions(
        &self,
        election: ElectionName,
    ) -> Result<Vec<String>, StoreError> {
        let entry = self.entry(&election);
        let mut required_permissions = vec![("update", entry.name.as_str())];
        if let CasResponse::Read(None) = self.read(&entry).await? {
            required_permissions.push(("create", ""));
        }
        let mut missing = Vec::new();
        for (verb, name) in required_permissions {
            let review = json!({"spec": {"resourceAttributes": {
                "group": "coordination.k8s.io",
                "resource": "leases",
                "namespace": self.namespace,
                "name": name,
                "verb": verb,
            }}});
            let path = "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews";
            let response = self.api.call(Method::POST, path, Some(&review)).await?;
            if response.status != StatusCode::CREATED {
                return Err(self
                    .api
                    .to_store_error(&response, "create on selfsubjectaccessreviews"));
            }
            if response.body["status"]["allowed"] != true {
                missing.push(format!("{verb} on leases/{name}").trim_end_matches('/').to_owned());
            }
        }
        Ok(missing)
    }
}
