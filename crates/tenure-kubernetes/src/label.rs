//! A label on the leader's pod.
//!
//! A former leader may have been paused just before it labels its pod, and must not do so after its successor
//! has. So a leader takes these steps:
//!
//! 1. It marks its pod with a *claim*: a second label, whose value is its token.
//! 2. It lists all pods that have a claim.
//! 3. It confirms that it still holds the Lease.
//! 4. It removes the other pods' claims and labels, and sets its own label. Each write is conditional on the
//!    pod being unchanged since the list.
//!
//! So a successor sees the claim of every predecessor that may still write, and removing it makes that write
//! fail.

use std::sync::Arc;

use hyper::{Method, StatusCode};
use serde_json::{Value as Json, json};
use tenure_core::{ElectionName, Token, backend::StoreError};

use crate::{
    config::pod_variable,
    dial::unavailable,
    leases::{Leases, MAX_ATTEMPTS},
    names,
    url::Label,
};

const REQUIRED_PERMISSIONS: &str = "get, list and patch on pods";

#[derive(Debug)]
pub(crate) struct PodLabel {
    label: Label,
    /// The path of the pods in this pod's namespace.
    pods_path: String,
    pod_name: String,
    leases: Arc<Leases>,
}

impl PodLabel {
    pub(crate) fn new(label: Label, namespace: &str, leases: Arc<Leases>) -> Result<Self, String> {
        let pod_name = pod_variable("POD_NAME").filter(|name| names::is_subdomain(name)).ok_or(
            "a label needs the name of this pod in POD_NAME: add env: [{name: POD_NAME, valueFrom: \
             {fieldRef: {fieldPath: metadata.name}}}] to the container",
        )?;
        Ok(Self {
            label,
            pods_path: format!("/api/v1/namespaces/{namespace}/pods"),
            pod_name,
            leases,
        })
    }

    pub(crate) fn label(&self) -> &Label {
        &self.label
    }

    /// The key of the claim: a second label, whose value is the leader's token. The key differs
    /// between elections, so that their leaders can all have `role=leader`.
    fn claim_key(&self, election: &ElectionName) -> String {
        let lease = &self.leases.entry(election).name;
        let scope = format!("{}/{lease}/{}", self.leases.namespace, self.label.key);
        format!("tenure/claim-{:016x}", names::hash(&scope))
    }

    pub(crate) async fn publish(
        &self,
        election: &ElectionName,
        token: Token,
    ) -> Result<(), StoreError> {
        let claim = self.claim_key(election);
        let is_own = |pod: &&Json| pod["metadata"]["name"] == self.pod_name;
        // One more round than `MAX_ATTEMPTS`, because the first normally only makes the claim.
        'retry: for _ in 0..=MAX_ATTEMPTS {
            let list = self.get(&format!("{}?labelSelector={claim}", self.pods_path)).await?;
            let claimants = list["items"].as_array().map_or(&[][..], Vec::as_slice);
            let own_claimant = claimants.iter().find(is_own);
            let Some(own_claimant) =
                own_claimant.filter(|pod| has_label(pod, &claim, &token.to_string()))
            else {
                self.claim(&claim, token).await?;
                continue;
            };
            if claimants.len() == 1 && has_label(own_claimant, &self.label.key, &self.label.value) {
                return Ok(());
            }
            if !self.leases.is_current(election, token).await? {
                return self.retract(election, token).await;
            }
            for other_pod in claimants.iter().filter(|pod| !is_own(pod)) {
                if !self.patch(other_pod, json!({&claim: null, &self.label.key: null})).await? {
                    continue 'retry;
                }
            }
            if self.patch(own_claimant, json!({&self.label.key: self.label.value})).await? {
                return Ok(());
            }
        }
        Err(unavailable(&"too many conflicts while labelling the pod"))
    }

    /// Step 1: sets the claim on our pod, and removes any label left from an earlier tenure. A conflict is
    /// ignored, because the caller lists the pods again and retries.
    async fn claim(&self, claim: &str, token: Token) -> Result<(), StoreError> {
        let pod = self.own_pod().await?;
        let labels = &pod["metadata"]["labels"];
        let key = &self.label.key;
        // Removing a label of the pod template could detach the pod from its controller.
        if labels[claim].is_null() && !labels[key].is_null() {
            let reason = format!("the pod already has a label {key}: choose a key that it lacks");
            return Err(StoreError::Refused { why: reason });
        }
        self.patch(&pod, json!({claim: token.to_string(), key: null})).await.map(drop)
    }

    pub(crate) async fn retract(
        &self,
        election: &ElectionName,
        token: Token,
    ) -> Result<(), StoreError> {
        let claim = self.claim_key(election);
        for _ in 0..MAX_ATTEMPTS {
            let pod = self.own_pod().await?;
            if !has_label(&pod, &claim, &token.to_string())
                || self.patch(&pod, json!({&claim: null, &self.label.key: null})).await?
            {
                return Ok(());
            }
        }
        Err(unavailable(&"too many conflicts while removing the pod's label"))
    }

    async fn own_pod(&self) -> Result<Json, StoreError> {
        self.get(&format!("{}/{}", self.pods_path, self.pod_name)).await
    }

    async fn get(&self, path: &str) -> Result<Json, StoreError> {
        let response = self.leases.api.get(path).await?;
        match response.status {
            StatusCode::OK => Ok(response.body),
            _ => Err(self.leases.api.to_store_error(&response, REQUIRED_PERMISSIONS)),
        }
    }

    /// Changes labels; null removes one. Returns false if the pod has changed or is gone.
    async fn patch(&self, pod: &Json, labels: Json) -> Result<bool, StoreError> {
        let metadata = &pod["metadata"];
        let path = format!("{}/{}", self.pods_path, metadata["name"].as_str().unwrap_or_default());
        let patch =
            json!({"metadata": {"resourceVersion": metadata["resourceVersion"], "labels": labels}});
        let response = self.leases.api.call(Method::PATCH, &path, Some(&patch)).await?;
        match response.status {
            StatusCode::OK => Ok(true),
            StatusCode::CONFLICT | StatusCode::NOT_FOUND => Ok(false),
            _ => Err(self.leases.api.to_store_error(&response, REQUIRED_PERMISSIONS)),
        }
    }
}

fn has_label(pod: &Json, key: &str, value: &str) -> bool {
    pod["metadata"]["labels"][key] == value
}
