//! ECDSA on the curve P-521, which Go and OpenSSL support and `ring` does not.

use std::sync::{Arc, LazyLock};

use p521::ecdsa::{
    self, DerSignature, VerifyingKey,
    signature::{Signer as _, hazmat::PrehashVerifier},
};
use rustls::{
    Error, SignatureAlgorithm, SignatureScheme,
    crypto::{CryptoProvider, WebPkiSupportedAlgorithms, ring},
    pki_types::{
        AlgorithmIdentifier, InvalidSignature, PrivateKeyDer, SignatureVerificationAlgorithm,
        SubjectPublicKeyInfoDer, alg_id,
    },
    sign::{Signer, SigningKey, public_key_to_spki},
};
use sha2::{Digest, Sha256, Sha384, Sha512};

const SCHEME: SignatureScheme = SignatureScheme::ECDSA_NISTP521_SHA512;

/// TLS and Go sign with SHA-512. OpenSSL signs certificates with SHA-256 by default.
const VERIFIERS: &[&dyn SignatureVerificationAlgorithm] = &[
    &Verifier(alg_id::ECDSA_SHA512, |message| Sha512::digest(message).to_vec()),
    &Verifier(alg_id::ECDSA_SHA384, |message| Sha384::digest(message).to_vec()),
    &Verifier(alg_id::ECDSA_SHA256, |message| Sha256::digest(message).to_vec()),
];

/// The cryptography of every port and store: that of `ring`, and signatures on P-521.
pub fn provider() -> Arc<CryptoProvider> {
    static PROVIDER: LazyLock<Arc<CryptoProvider>> = LazyLock::new(|| {
        #[expect(deprecated, reason = "Tenure stays with `ring`; see deny.toml")]
        let mut provider = ring::default_provider();
        let ring = provider.signature_verification_algorithms;
        provider.signature_verification_algorithms = WebPkiSupportedAlgorithms {
            all: [ring.all, VERIFIERS].concat().leak(),
            mapping: [ring.mapping, &[(SCHEME, &VERIFIERS[..1])]].concat().leak(),
        };
        Arc::new(provider)
    });
    Arc::clone(&PROVIDER)
}

/// A signature algorithm and its hash function.
#[derive(Debug)]
struct Verifier(AlgorithmIdentifier, fn(&[u8]) -> Vec<u8>);

impl SignatureVerificationAlgorithm for Verifier {
    fn verify_signature(
        &self,
        key: &[u8],
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), InvalidSignature> {
        let key = VerifyingKey::from_sec1_bytes(key).map_err(|_| InvalidSignature)?;
        let signature = ecdsa::Signature::from_der(signature).map_err(|_| InvalidSignature)?;
        key.verify_prehash(&self.1(message), &signature).map_err(|_| InvalidSignature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        alg_id::ECDSA_P521
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.0
    }
}

/// Parses a private key in PKCS #8 or SEC 1 format. Returns `None` unless its curve is P-521.
pub(super) fn load_key(key: &PrivateKeyDer<'_>) -> Option<Arc<dyn SigningKey>> {
    Some(Arc::new(Key(p521::SecretKey::from_der(key.secret_der()).ok()?.into())))
}

#[derive(Debug, Clone)]
struct Key(ecdsa::SigningKey);

impl SigningKey for Key {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        offered.contains(&SCHEME).then(|| Box::new(self.clone()) as _)
    }

    fn public_key(&self) -> Option<SubjectPublicKeyInfoDer<'_>> {
        Some(public_key_to_spki(&alg_id::ECDSA_P521, self.0.verifying_key().to_sec1_point(false)))
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        SignatureAlgorithm::ECDSA
    }
}

impl Signer for Key {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, Error> {
        let signature: DerSignature =
            self.0.try_sign(message).map_err(|error| Error::General(error.to_string()))?;
        Ok(signature.as_bytes().to_vec())
    }

    fn scheme(&self) -> SignatureScheme {
        SCHEME
    }
}
