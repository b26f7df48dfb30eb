//! Certificates for TLS tests, created by `openssl` at run time.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use super::TempDir;

const NEW_KEY: &str = "-newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes";

/// A CA `ca` and the certificates it signed: for `localhost` and 127.0.0.1 (`server`), for another name (`other-name`),
/// valid only in 2020 (`expired`), with X.509 version 1 (`version-1`), and for a client (`client`). A CA that signed
/// nothing (`stranger`). Two servers for `localhost` that are their own CAs (`alone`, `alone-expired`).
pub struct Certificates {
    dir: PathBuf,
    /// Deletes the directory, if it is a temporary one.
    _temporary: Option<TempDir>,
}

impl Certificates {
    pub fn make() -> Certificates {
        let dir = TempDir::new();
        let made = Certificates::make_in(dir.path());
        Certificates { _temporary: Some(dir), ..made }
    }

    /// Creates them in a permanent directory, for a value that is never dropped.
    pub fn make_in(dir: &Path) -> Certificates {
        let made = Certificates { dir: dir.to_owned(), _temporary: None };
        for authority in ["ca", "stranger"] {
            made.openssl(&format!(
                "req -x509 {NEW_KEY} -days 30 -subj /CN={authority} -keyout {authority}.key -out {authority}.pem"
            ));
        }
        let here = "subjectAltName=DNS:localhost,IP:127.0.0.1";
        made.issue("server", here, 30);
        made.issue("other-name", "subjectAltName=DNS:elsewhere.example", 30);
        made.issue_in_year("expired", "expired", here, "-cert ca.pem -keyfile ca.key", 2020);
        made.issue("client", "extendedKeyUsage=clientAuth", 30);
        made.openssl(&format!("req {NEW_KEY} -subj /CN=localhost -keyout version-1.key -out version-1.csr"));
        // From OpenSSL 3.2 on, only this option creates a certificate of version 1.
        let help = Command::new("openssl").args(["req", "-help"]).output().expect("it has run before");
        let has_option = String::from_utf8_lossy(&[help.stdout, help.stderr].concat()).contains("-x509v1");
        let sign = if has_option { "req -x509v1 -config no-extensions" } else { "x509 -req -CAcreateserial" };
        std::fs::write(made.path("no-extensions"), "").expect("a writable directory");
        made.openssl(&format!("{sign} -in version-1.csr -CA ca.pem -CAkey ca.key -days 30 -out version-1.pem"));
        made.openssl(&format!("req -x509 {NEW_KEY} -days 30 -subj /CN=localhost -keyout alone.key -out alone.pem"));
        let itself = "-selfsign -keyfile alone-expired.key";
        made.issue_in_year("alone-expired", "localhost", "basicConstraints=critical,CA:TRUE", itself, 2020);
        made
    }

    /// Creates more certificates for `localhost` and 127.0.0.1, signed by `ca`, that must be rejected: valid from the
    /// year 2090 (`not-yet`), with an RSA key of 1024 bits (`weak-key`), signed with SHA-1 (`weak-signature`) or with
    /// ECDSA and SHA-512 (`sha-512`), only for clients (`for-clients`), without a valid name (`no-name`), and changed
    /// after signing (`damaged`).
    pub fn make_flawed(&self) {
        let here = "subjectAltName=DNS:localhost,IP:127.0.0.1";
        self.issue("for-clients", &format!("{here}\nextendedKeyUsage=clientAuth"), 30);
        self.issue("no-name", "basicConstraints=CA:FALSE", 30);
        self.issue_with("weak-key", "-newkey rsa:1024 -nodes", here, "-sha256 -days 30");
        self.issue_with("weak-signature", NEW_KEY, here, "-sha1 -days 30");
        self.issue_with("sha-512", NEW_KEY, here, "-sha512 -days 30");
        self.issue_in_year("not-yet", "not-yet", here, "-cert ca.pem -keyfile ca.key", 2090);
        self.issue("damaged", here, 30);
        self.openssl("x509 -in damaged.pem -outform DER -out damaged.der");
        let mut der = std::fs::read(self.path("damaged.der")).expect("a certificate");
        // The last byte belongs to the signature.
        *der.last_mut().expect("not empty") ^= 1;
        std::fs::write(self.path("damaged.der"), der).expect("a writable directory");
        self.openssl("x509 -inform DER -in damaged.der -out damaged.pem");
    }

    /// `NAME.pem` or `NAME.key`.
    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.join(name)
    }

    /// Returns server arguments that add a TLS port. `needs_client` makes the server require the client certificate.
    pub fn server_arguments(&self, tls_port: u16, needs_client: bool) -> Vec<String> {
        self.arguments_of("server", tls_port, needs_client)
    }

    /// The arguments for a server with this certificate.
    pub fn arguments_of(&self, certificate: &str, tls_port: u16, needs_client: bool) -> Vec<String> {
        let path = |name: &str| self.path(name).to_string_lossy().into_owned();
        let pairs = [
            ("--tls-port", tls_port.to_string()),
            ("--tls-cert-file", path(&format!("{certificate}.pem"))),
            ("--tls-key-file", path(&format!("{certificate}.key"))),
            ("--tls-ca-cert-file", path("ca.pem")),
            ("--tls-auth-clients", if needs_client { "yes" } else { "no" }.to_owned()),
        ];
        pairs.into_iter().flat_map(|(name, value)| [name.to_owned(), value]).collect()
    }

    /// Creates a certificate with this X.509 extension, signed by `ca`.
    pub fn issue(&self, name: &str, extension: &str, days: i32) {
        self.issue_with(name, NEW_KEY, extension, &format!("-days {days}"));
    }

    /// Creates a certificate for `localhost` and 127.0.0.1 with this kind of key: the options of `openssl req`.
    pub fn issue_with_key(&self, name: &str, key: &str) {
        let here = "subjectAltName=DNS:localhost,IP:127.0.0.1";
        self.issue_with(name, &format!("{key} -nodes"), here, "-sha256 -days 30");
    }

    fn issue_with(&self, name: &str, key: &str, extension: &str, options: &str) {
        std::fs::write(self.path("extension"), extension).expect("a writable temporary directory");
        self.openssl(&format!("req {key} -subj /CN={name} -keyout {name}.key -out {name}.csr"));
        self.openssl(&format!(
            "x509 -req -in {name}.csr -CA ca.pem -CAkey ca.key -CAcreateserial -extfile extension {options} -out {name}.pem"
        ));
    }

    /// Creates a certificate that is valid only in one year. Before OpenSSL 3.4, only `openssl ca` accepts dates.
    fn issue_in_year(&self, name: &str, common_name: &str, extension: &str, signer: &str, year: u32) {
        let options = "[ca]\ndefault_ca=authority\n[authority]\ndatabase=index\nrand_serial=yes\nnew_certs_dir=.\n\
            default_md=sha256\npolicy=policy\nx509_extensions=extensions\n[policy]\ncommonName=supplied\n[extensions]\n";
        for (file, text) in [("index", String::new()), ("options", format!("{options}{extension}\n"))] {
            std::fs::write(self.path(file), text).expect("a writable directory");
        }
        self.openssl(&format!("req {NEW_KEY} -subj /CN={common_name} -keyout {name}.key -out {name}.csr"));
        self.openssl(&format!(
            "ca -batch -notext -config options {signer} -startdate {year}0101000000Z -enddate {year}1231000000Z \
             -in {name}.csr -out {name}.pem"
        ));
    }

    fn openssl(&self, arguments: &str) {
        let mut command = Command::new("openssl");
        command.args(arguments.split(' ')).current_dir(&self.dir).stdin(Stdio::null());
        let output = command.output().expect("the openssl program (`tools/setup` installs it)");
        assert!(output.status.success(), "openssl {arguments}: {}", String::from_utf8_lossy(&output.stderr));
    }
}

/// Whether the server program was built with TLS, and `openssl` can create its certificates. If not, it says so.
pub fn server_has_tls() -> bool {
    // The server reports the first directive that it does not know, and exits.
    if super::node::server_output(&["--tls-port", "0", "--no-such-directive", "x"]).contains("tls-port") {
        super::skipped("the tests of TLS, because the server was built without it");
        return false;
    }
    !super::lacks("openssl")
}
