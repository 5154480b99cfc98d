//! `--service`: a Kubernetes Service that follows the leader. The store implements it.

use clap::Args;
use tenure_core::backend::StoreUrl;

use crate::{
    error::{Failure, Outcome},
    global::Global,
    store,
};

/// The `--service` flag.
#[derive(Debug, Clone, Default, Args)]
pub struct ServiceArgs {
    /// Send the traffic of this Kubernetes Service to the leader's pod, whose address is in
    /// POD_IP: web:8080, or web:http=8080,metrics=9090 for named ports. Needs --url k8s://
    #[arg(long, value_name = "NAME:PORT")]
    pub service: Option<String>,
}

impl ServiceArgs {
    /// Returns `global` with the service added to its URL as a query parameter.
    pub fn apply_to(&self, global: &Global) -> Outcome<Global> {
        let Some(service) = &self.service else { return Ok(global.clone()) };
        let url = global.url.as_ref().filter(|url| store::is_kubernetes(url)).ok_or_else(|| {
            let why = "only there can tenure write the endpoints of a Service";
            Failure::usage("--service needs an election on Kubernetes", why, "add --url k8s://")
        })?;
        let separator = if url.expose().contains('?') { '&' } else { '?' };
        let encoded: String = service.bytes().map(|byte| format!("%{byte:02X}")).collect();
        let url = StoreUrl::from(format!("{}{separator}service={encoded}", url.expose()));
        Ok(Global { url: Some(url), ..global.clone() })
    }
}

/// Removes the service from a URL, for connections other than the candidate's.
pub fn strip_from(url: &StoreUrl) -> StoreUrl {
    if store::is_kubernetes(url) { url.without("service").0 } else { url.clone() }
}
