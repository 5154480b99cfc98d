//! Tests with kubeconfigs as users write and save them.

use super::*;

const KUBECONFIG_YAML: &str = "\
# Mine.
apiVersion: v1
current-context: 2024
contexts:
- name: 2024
  context: {cluster: one, user: me, namespace: shop}
clusters:
- name: one
  cluster:
    server: https://one.example:6443/k8s/c-1
    certificate-authority: certs/ca.crt
users:
- name: me
  user:
    token: hunter2
";

fn load_kubeconfigs(
    dir: &Path,
    files: &[&[u8]],
    context: Option<&str>,
) -> Result<ClusterConfig, String> {
    let mut kubeconfigs = vec![dir.join("missing")];
    for (index, content) in files.iter().enumerate() {
        kubeconfigs.push(dir.join(index.to_string()));
        fs::write(dir.join(index.to_string()), content).unwrap();
    }
    let target = KubernetesUrl { context: context.map(String::from), ..KubernetesUrl::default() };
    find(&target, &Environment { kubeconfigs, ..Environment::default() })
}

#[test]
fn encoding_and_style_do_not_matter() {
    let dir = tempfile::tempdir().unwrap();
    let expected_config =
        load_kubeconfigs(dir.path(), &[KUBECONFIG_YAML.as_bytes()], None).unwrap();
    assert_eq!(expected_config.namespace, "shop");
    assert_eq!(expected_config.ca_certs, Some(Source::Kubeconfig(dir.path().join("certs/ca.crt"))));
    let windows = KUBECONFIG_YAML.replace('\n', "\r\n");
    let encode_utf16 = |bytes: fn(u16) -> [u8; 2]| {
        format!("\u{feff}{windows}").encode_utf16().flat_map(bytes).collect::<Vec<_>>()
    };
    let json = serde_json::to_vec_pretty(&yaml::parse(KUBECONFIG_YAML).unwrap()).unwrap();
    for contents in [
        format!("\u{feff}{KUBECONFIG_YAML}").into_bytes(),
        windows.clone().into_bytes(),
        format!("---\n{}", KUBECONFIG_YAML.replace('\n', "  \n\n")).into_bytes(),
        KUBECONFIG_YAML.trim_end().as_bytes().to_vec(),
        [b"# Z\xfcrich\n", KUBECONFIG_YAML.as_bytes()].concat(),
        encode_utf16(u16::to_le_bytes),
        encode_utf16(u16::to_be_bytes),
        json,
        KUBECONFIG_YAML
            .replace("namespace: shop", "namespace: default, namespace: shop")
            .into_bytes(),
        KUBECONFIG_YAML
            .replace("namespace: shop", "<<: [{namespace: shop}, {namespace: x}]")
            .into_bytes(),
        KUBECONFIG_YAML.replace("token: ", "token:\t").into_bytes(),
        KUBECONFIG_YAML.repeat(2).into_bytes(),
        KUBECONFIG_YAML.replace("https://", "").into_bytes(),
        format!(
            "{KUBECONFIG_YAML}    username: admin\n    client-key: lone\n    tokenFile: missing\n"
        )
        .into_bytes(),
        format!(
            "x: &me {{token: hunter2}}\n{}",
            KUBECONFIG_YAML.replace("token: hunter2", "<<: *me")
        )
        .into_bytes(),
    ] {
        assert_eq!(
            load_kubeconfigs(dir.path(), &[&contents], None).as_ref(),
            Ok(&expected_config),
            "{contents:?}"
        );
    }
}

#[test]
fn first_file_with_a_name_wins() {
    let dir = tempfile::tempdir().unwrap();
    let first = b"users: [{name: me, user: {tokenFile: token}}]\nclusters: null\n\
                  contexts: [{name: bare, context: {cluster: one}}]";
    let files = [b"".as_slice(), first, KUBECONFIG_YAML.as_bytes()];
    let merged = load_kubeconfigs(dir.path(), &files, None).unwrap();
    assert_eq!(merged.token, Some(Source::Kubeconfig(dir.path().join("token"))));
    let bare = load_kubeconfigs(dir.path(), &files, Some("bare")).unwrap();
    assert_eq!((bare.namespace.as_str(), bare.token), ("default", None));
}

#[test]
fn no_token_goes_over_plain_http() {
    let dir = tempfile::tempdir().unwrap();
    let plain = KUBECONFIG_YAML.replace("https:", "http:");
    assert_eq!(load_kubeconfigs(dir.path(), &[plain.as_bytes()], None).unwrap().token, None);
    let proxy = KUBECONFIG_YAML
        .replace("https://one.example", "localhost")
        .replace("certificate-auth", "x");
    let config = load_kubeconfigs(dir.path(), &[proxy.as_bytes()], None).unwrap();
    assert_eq!((config.server.scheme_str(), config.token), (Some("http"), None));
}

#[test]
fn errors_do_not_leak_secrets() {
    let dir = tempfile::tempdir().unwrap();
    for (good, bad, expected) in [
        ("token: hunter2", "token: \"hunter2", "is not YAML in line"),
        ("token: hunter2", "auth-provider: {config: {id-token: hunter2}}", "exec plugin"),
        ("token: hunter2", "client-key-data: hunter2", "needs both"),
        ("token: hunter2", "exec: {args: [hunter2]}", "needs a command"),
        ("https://", "https://me:hunter2@", "is not https://HOST:PORT"),
        ("current-context: 2024", "", "?context=NAME"),
        ("current-context: 2024", "current-context: x", "no context \"x\", only [\"2024\"]"),
        (KUBECONFIG_YAML, "hunter2", "is it the right file?"),
    ] {
        let error =
            load_kubeconfigs(dir.path(), &[KUBECONFIG_YAML.replace(good, bad).as_bytes()], None)
                .unwrap_err();
        assert!(error.contains(expected) && !error.contains("hunter2"), "{bad}: {error}");
    }
    assert!(
        load_kubeconfigs(dir.path(), &[], None).unwrap_err().contains("there is no kubeconfig")
    );
}

#[test]
fn a_pod_needs_its_service_account() {
    let dir = tempfile::tempdir().unwrap();
    let server = Some((String::from("fd00::1"), String::from("443")));
    let pod =
        Environment { server, service_account_dir: dir.path().into(), ..Environment::default() };
    assert!(
        find(&KubernetesUrl::default(), &pod).unwrap_err().contains("automountServiceAccountToken")
    );
    fs::write(dir.path().join("namespace"), "shop\n").unwrap();
    let config = find(&KubernetesUrl::default(), &pod).unwrap();
    assert_eq!(
        (config.server.to_string(), &*config.namespace),
        ("https://[fd00::1]:443/".into(), "shop")
    );
}

#[test]
fn incomplete_kubeconfig_does_not_replace_credentials() {
    let config = |token: Option<&str>| ClusterConfig {
        token: token.map(|token| Source::Inline("token", token.to_owned().into())),
        ..ClusterConfig::default()
    };
    let mut current = config(Some("old"));
    for newer in [Some("new"), None] {
        current.update_credentials(config(newer));
        assert_eq!(current, config(Some("new")));
    }
}

#[test]
fn changed_kubeconfig_renews_credentials_and_moves_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("config");
    let target = KubernetesUrl { kubeconfig: Some(path.clone()), ..KubernetesUrl::default() };
    let other = "- name: other\n  context: {cluster: two, user: me, namespace: test}\nclusters:\n\
                 - name: two\n  cluster: {server: 'https://two.example'}";
    let original = KUBECONFIG_YAML.replace("clusters:", other);
    let load = |text: &str, target: &KubernetesUrl| {
        fs::write(&path, text).unwrap();
        find_pinned(target, &Environment::default())
    };
    let first = load(&original, &target).unwrap();
    let token = Some(Source::Inline("token", String::from("renewed").into()));
    let renewed = ClusterConfig { token, ..first };
    for (from, to, error) in [
        ("current-context: 2024", "current-context: other", None),
        ("current-context: 2024", "", None),
        ("namespace: shop", "namespace: test", None),
        (", namespace: shop", "", None),
        ("cluster: one,", "cluster: two,", Some("now names the server https://two.example")),
        ("k8s/c-1", "k8s/c-2", Some("elects at https://one.example:6443/k8s/c-1")),
        ("2024", "2025", Some("there is no context")),
        ("# Mine.", "", None),
    ] {
        match (load(&original.replace(from, to).replace("hunter2", "renewed"), &target), error) {
            (Err(reason), Some(error)) => assert!(reason.contains(error), "{to}: {reason}"),
            (result, _) => assert_eq!((result, error), (Ok(renewed.clone()), None), "{to}"),
        }
    }
    let explicit = KubernetesUrl { context: Some(String::from("other")), ..target };
    assert_eq!(load(&original, &explicit).unwrap().namespace, "test");
}

#[test]
fn pod_keeps_its_first_namespace() {
    let dir = tempfile::tempdir().unwrap();
    let pod = Environment {
        server: Some((String::from("10.0.0.1"), String::from("443"))),
        service_account_dir: dir.path().to_owned(),
        ..Environment::default()
    };
    for namespace in ["shop", "test"] {
        fs::write(dir.path().join("namespace"), namespace).unwrap();
        assert_eq!(find_pinned(&KubernetesUrl::default(), &pod).unwrap().namespace, "shop");
    }
}
