//! A Service that follows the leader: its only EndpointSlice names the leader's pod.
//!
//! The slice is a fenced resource. It stores the token of its last writer, no writer overwrites a
//! higher token, and every write is conditional, so a former leader cannot take the traffic back.
//! The leader's pod owns the slice, so that Kubernetes deletes the slice before the address is
//! reused.

use core::net::IpAddr;
use std::{collections::BTreeSet, sync::Arc};

use hyper::{Method, StatusCode};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value as Json, json};
use tenure_core::{ElectionName, Token, backend::StoreError};
use tokio::sync::OnceCell;

use crate::{
    config::{items, pod_variable},
    dial::unavailable,
    leases::{Leases, MAX_ATTEMPTS},
    object::{TOKEN, annotate, annotation},
    url::ServiceSpec,
};

/// Annotation with the token of the tenure that has ended. A late write of that tenure must have no
/// effect.
const ENDED_TOKEN: &str = "tenure/ended";
const SERVICE_LABEL: &str = "kubernetes.io/service-name";
const MANAGER_LABEL: &str = "endpointslice.kubernetes.io/managed-by";
/// Maximum number of stale endpoints to name in a warning.
const MAX_NAMED_ENDPOINTS: usize = 8;

#[derive(Debug)]
pub(crate) struct EndpointSlice {
    route: ServiceSpec,
    address: IpAddr,
    /// The name and uid of this pod, if they are known.
    pod: Option<(String, String)>,
    node: Option<String>,
    leases: Arc<Leases>,
    /// Set once the Service has been checked.
    service_checked: OnceCell<()>,
}

impl EndpointSlice {
    pub(crate) fn new(
        route: ServiceSpec,
        pod_namespace: &str,
        leases: Arc<Leases>,
    ) -> Result<Self, String> {
        let address = pod_variable("POD_IP").and_then(|address| address.parse().ok()).ok_or(
            "a service needs the address of this pod in POD_IP: add env: [{name: POD_IP, valueFrom: \
             {fieldRef: {fieldPath: status.podIP}}}] to the container",
        )?;
        // The garbage collector treats an owner in another namespace as deleted.
        let pod = pod_variable("POD_NAME")
            .zip(pod_variable("POD_UID"))
            .filter(|_| pod_namespace == leases.namespace);
        let node = pod_variable("NODE_NAME");
        Ok(Self { route, address, pod, node, leases, service_checked: OnceCell::new() })
    }

    pub(crate) fn service(&self) -> &str {
        &self.route.service
    }

    pub(crate) async fn publish(
        &self,
        election: &ElectionName,
        token: Token,
    ) -> Result<(), StoreError> {
        self.write(election, token, true).await?;
        self.service_checked.get_or_try_init(|| self.check_service()).await.copied()
    }

    pub(crate) async fn retract(
        &self,
        election: &ElectionName,
        token: Token,
    ) -> Result<(), StoreError> {
        self.write(election, token, false).await
    }

    /// Warns if the Service would not send its traffic to the slice alone.
    async fn check_service(&self) -> Result<(), StoreError> {
        let name = self.service();
        let path = format!("/api/v1/namespaces/{}/services/{name}", self.leases.namespace);
        let response = self.leases.api.get(&path).await?;
        let spec = &response.body["spec"];
        let has_port = |name: &str| {
            let mut ports = spec["ports"].as_array().into_iter().flatten();
            ports.any(|port| port["name"].as_str().unwrap_or_default() == name)
        };
        let reason = match response.status {
            StatusCode::NOT_FOUND => {
                String::from("it does not exist: create it, without a selector")
            }
            StatusCode::OK if spec["selector"].is_object() => format!(
                "it has a selector, so other pods get traffic too: remove the selector, and then {}",
                self.cleanup_advice()
            ),
            StatusCode::OK if !self.route.ports.iter().all(|(name, _)| has_port(name)) => {
                String::from("its ports have other names: give them as in web:http=8080")
            }
            // Permission to read the Service is optional.
            _ => match self.stale_endpoints().await?.join(", ") {
                stale if stale.is_empty() => return Ok(()),
                stale => format!("it also sends traffic to {stale}: {}", self.cleanup_advice()),
            },
        };
        tracing::warn!(why = %reason, "the service {name} does not follow the leader");
        Ok(())
    }

    /// The first few addresses in the Service's other slices. Kubernetes neither updates nor deletes
    /// those after the selector is removed. Permission to list them is optional.
    async fn stale_endpoints(&self) -> Result<Vec<String>, StoreError> {
        let path = format!(
            "/apis/discovery.k8s.io/v1/namespaces/{}/endpointslices?labelSelector={}",
            self.leases.namespace,
            utf8_percent_encode(&self.other_slices_selector(), NON_ALPHANUMERIC)
        );
        let list = self.leases.api.get(&path).await?.body;
        let endpoints = items(&list["items"]).flat_map(|slice| items(&slice["endpoints"]));
        let addresses = endpoints.filter_map(|endpoint| endpoint["addresses"][0].as_str());
        // Kubernetes also mirrors the old Endpoints object, so each address is listed twice.
        let addresses: BTreeSet<_> = addresses.collect();
        Ok(addresses.into_iter().take(MAX_NAMED_ENDPOINTS).map(String::from).collect())
    }

    fn other_slices_selector(&self) -> String {
        format!("{SERVICE_LABEL}={},{MANAGER_LABEL}!=tenure", self.service())
    }

    /// The Endpoints object must go first, or Kubernetes mirrors it into a new slice.
    fn cleanup_advice(&self) -> String {
        let kubectl = format!("kubectl -n {} delete", self.leases.namespace);
        format!(
            "delete the old endpoints with {kubectl} endpoints {}; {kubectl} endpointslices -l '{}'",
            self.service(),
            self.other_slices_selector()
        )
    }

    /// Points the slice to this pod, or to none, unless a later tenure has written it.
    async fn write(
        &self,
        election: &ElectionName,
        token: Token,
        is_leader: bool,
    ) -> Result<(), StoreError> {
        let api = &self.leases.api;
        let name = format!("{}-leader", self.route.service);
        let collection_path = format!(
            "/apis/discovery.k8s.io/v1/namespaces/{}/endpointslices",
            self.leases.namespace
        );
        let item_path = format!("{collection_path}/{name}");
        let permissions = format!("create on endpointslices, and get, update and delete on {name}");
        for _ in 0..MAX_ATTEMPTS {
            let get_response = api.get(&item_path).await?;
            let (method, path, current) = match get_response.status {
                StatusCode::OK => (Method::PUT, &item_path, get_response.body),
                // The slice's token was deleted with it, so only the Lease can fence this write.
                StatusCode::NOT_FOUND
                    if is_leader && !self.leases.is_current(election, token).await? =>
                {
                    return Ok(());
                }
                StatusCode::NOT_FOUND => {
                    (Method::POST, &collection_path, json!({"metadata": {"name": name}}))
                }
                _ => return Err(api.to_store_error(&get_response, &permissions)),
            };
            let stored_token = |name| annotation(&current, name)?.parse().ok().map(Token::new);
            // A later token is an error for a leader, whose traffic goes elsewhere. For a retraction it only
            // means that nothing is left to do.
            if stored_token(TOKEN) > Some(token) && is_leader {
                let reason = format!(
                    "{name} has a later token than {token}: if this persists, delete that EndpointSlice"
                );
                return Err(StoreError::Refused { why: reason });
            }
            if stored_token(TOKEN) > Some(token) || stored_token(ENDED_TOKEN) == Some(token) {
                return Ok(());
            }
            let desired = self.updated(current.clone(), token, is_leader);
            if desired == current {
                return Ok(());
            }
            let response = api.call(method, path, Some(&desired)).await?;
            match response.status {
                StatusCode::OK | StatusCode::CREATED => return Ok(()),
                StatusCode::CONFLICT => {}
                _ => return Err(api.to_store_error(&response, &permissions)),
            }
        }
        Err(unavailable(&"too many conflicts while updating the EndpointSlice"))
    }

    fn updated(&self, mut slice: Json, token: Token, is_leader: bool) -> Json {
        annotate(&mut slice, TOKEN, Some(token.to_string()));
        annotate(&mut slice, ENDED_TOKEN, (!is_leader).then(|| token.to_string()));
        let labels = &mut slice["metadata"]["labels"];
        labels[SERVICE_LABEL] = json!(self.route.service);
        labels[MANAGER_LABEL] = json!("tenure");
        slice["addressType"] = json!(if self.address.is_ipv4() { "IPv4" } else { "IPv6" });
        let ports = self.route.ports.iter();
        slice["ports"] = ports
            .map(|(name, port)| json!({"name": name, "port": port, "protocol": "TCP"}))
            .collect();
        let mut endpoint =
            json!({"addresses": [self.address.to_string()], "conditions": {"ready": true}});
        if let Some(node) = &self.node {
            endpoint["nodeName"] = json!(node);
        }
        let metadata = &mut slice["metadata"];
        if let Some((name, uid)) = &self.pod {
            let namespace = &self.leases.namespace;
            endpoint["targetRef"] =
                json!({"kind": "Pod", "namespace": namespace, "name": name, "uid": uid});
            metadata["ownerReferences"] =
                json!([{"apiVersion": "v1", "kind": "Pod", "name": name, "uid": uid}]);
        } else if metadata.pointer("/ownerReferences/0/kind").is_some_and(|kind| kind == "Pod") {
            metadata["ownerReferences"] = json!([]);
        }
        slice["endpoints"] = is_leader.then_some(endpoint).into_iter().collect();
        slice
    }
}
