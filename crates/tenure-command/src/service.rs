//! `--service`: a Service of Kubernetes that follows the leader. The store does the work.

use clap::Args;
use tenure_core::backend::StoreUrl;

use crate::{
    error::{Failure, Outcome},
    global::Global,
    store,
};

/// The flag.
#[derive(Debug, Clone, Default, Args)]
pub struct ServiceArgs {
    /// Send the traffic of this Kubernetes Service to the leader's pod, whose address is in
    /// POD_IP: web:8080, or web:http=8080,metrics=9090 for named ports. Needs --url k8s://
    #[arg(long, value_name = "NAME:PORT")]
    pub service: Option<String>,
}

impl ServiceArgs {
    /// The options of `global`, with the service as a setting of their URL.
    pub fn within(&self, global: &Global) -> Outcome<Global> {
        let Some(service) = &self.service else { return Ok(global.clone()) };
        let url = global.url.as_ref().filter(|url| store::is_kubernetes(url)).ok_or_else(|| {
            let why = "only there can tenure write the endpoints of a Service";
            Failure::usage("--service needs an election on Kubernetes", why, "add --url k8s://")
        })?;
        let joint = if url.expose().contains('?') { '&' } else { '?' };
        let encoded: String = service.bytes().map(|byte| format!("%{byte:02X}")).collect();
        let url = StoreUrl::from(format!("{}{joint}service={encoded}", url.expose()));
        Ok(Global { url: Some(url), ..global.clone() })
    }
}

/// The URL for those in this process that are not its candidate: theirs is not the service.
pub fn without(url: &StoreUrl) -> StoreUrl {
    if store::is_kubernetes(url) { url.without("service").0 } else { url.clone() }
}
