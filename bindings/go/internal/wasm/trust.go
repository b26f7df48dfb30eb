package wasm

import (
	"crypto/rsa"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
)

const rsaBitsMin = 2048

// ciphers are those that the C library offers with TLS 1.2.
var ciphers = []uint16{
	tls.TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256, tls.TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,
	tls.TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384, tls.TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384,
	tls.TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256, tls.TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256,
}

// trust says which servers are accepted, and who the client is.
type trust struct {
	trustSource
	roots *x509.CertPool
	// caCertificates are the certificates of the CA file.
	caCertificates    []*x509.Certificate
	clientCertificate tls.Certificate
}

// trustSource is what a trust was made from.
type trustSource struct {
	digests    [3][sha256.Size]byte
	isInsecure bool
}

func tlsRefusal(format string, a ...any) error {
	return permanentError("TLS: " + fmt.Sprintf(format, a...))
}

// loadTrust reads the CA certificates, the client's certificate and its key. It returns a place in tlsTrusts, counted from 1.
func (in *Instance) loadTrust(sources [3]string, isInsecure bool) (place int, err error) {
	t := &trust{isInsecure: isInsecure}
	var files [3][]byte
	var names [3]string
	defer func() { clear(files[2]) }()
	for i, what := range []string{"certificate", "certificate", "private key"} {
		if sources[i] == "" {
			continue
		}
		if files[i], names[i], err = readPEM(sources[i], []string{"tls_ca_pem", "tls_cert_pem", "tls_key_pem"}[i]); err != nil {
			return 0, tlsRefusal("cannot read %s %s: %s", what, names[i], systemMessage(err))
		}
		t.digests[i] = sha256.Sum256(files[i])
	}

	if known := slices.IndexFunc(in.tlsTrusts, func(other *trust) bool { return other.trustSource == t.trustSource }); known >= 0 {
		return known + 1, nil
	}

	if !isInsecure {
		if err := t.loadRoots(names[0], files[0]); err != nil {
			return 0, err
		}
	}
	if names[1] != "" {
		if isEncrypted(files[2]) {
			return 0, tlsRefusal("cannot read private key %s: it is encrypted; decrypt it with `openssl pkey`", names[2])
		}
		if t.clientCertificate, err = tls.X509KeyPair(files[1], files[2]); err != nil {
			return 0, tlsRefusal("%s with %s: %s", names[1], names[2], withoutPackageNames(err))
		}
	}

	in.tlsTrusts = append(in.tlsTrusts, t)
	return len(in.tlsTrusts), nil
}

func (t *trust) loadRoots(path string, file []byte) (err error) {
	if path == "" {
		if t.roots, err = x509.SystemCertPool(); err != nil || t.roots.Equal(x509.NewCertPool()) {
			return tlsRefusal("no CA certificates found on this system; set tls_ca_file")
		}
		return nil
	}

	t.roots = x509.NewCertPool()
	for block, rest := pem.Decode(file); block != nil; block, rest = pem.Decode(rest) {
		encoded := trustedCertificate(block)
		if encoded == nil {
			continue
		}
		certificate, err := x509.ParseCertificate(encoded)
		if err != nil {
			return tlsRefusal("unusable certificate in %s: %s", path, withoutPackageNames(err))
		}
		t.roots.AddCert(certificate)
		t.caCertificates = append(t.caCertificates, certificate)
	}

	if len(t.caCertificates) == 0 {
		return tlsRefusal("cannot read certificate %s: no certificate in it (PEM without encryption is expected)", path)
	}
	return nil
}

// config is for a server that must prove one of these names, with a certificate from the CAs of trusted.
func (t *trust) config(trusted *trust, names []string) *tls.Config {
	config := &tls.Config{ServerName: names[0], MinVersion: tls.VersionTLS12, CipherSuites: ciphers,
		// The usual check knows only one name. VerifyConnection replaces it.
		InsecureSkipVerify:   true,
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &t.clientCertificate, nil }}
	if !t.isInsecure {
		config.VerifyConnection = func(state tls.ConnectionState) error { return trusted.verify(state.PeerCertificates, names) }
	}
	return config
}

// verify checks the certificates of a server. crypto/tls has made sure that there is one.
func (t *trust) verify(chain []*x509.Certificate, names []string) error {
	leaf, options := chain[0], x509.VerifyOptions{Roots: t.roots, Intermediates: x509.NewCertPool()}
	for _, certificate := range chain[1:] {
		options.Intermediates.AddCert(certificate)
	}
	paths, err := leaf.Verify(options)

	isListed := slices.ContainsFunc(t.caCertificates, leaf.Equal)
	_, isUnknown := errors.AsType[x509.UnknownAuthorityError](err)
	invalid, isInvalid := errors.AsType[x509.CertificateInvalidError](err)
	switch now := time.Now(); {
	case now.After(leaf.NotAfter):
		return tlsRefusal("the server's certificate has expired: renew it")
	case now.Before(leaf.NotBefore):
		return tlsRefusal("the server's certificate is not valid yet: compare the clocks")
	case isUnknown:
		return tlsRefusal("the server's certificate is not signed by a trusted CA: set tls_ca_file to that CA's certificate")
	case isInvalid && invalid.Reason == x509.IncompatibleUsage:
		return tlsRefusal("the server's certificate is not valid for servers: add extendedKeyUsage serverAuth")
	case err != nil:
		return tlsRefusal("the server's certificate is not accepted: %s", withoutPackageNames(err))
	case leaf.IsCA && !isListed:
		return tlsRefusal("the server's certificate is a CA certificate: put it into tls_ca_file, or let the CA sign one for the server")
	case !slices.ContainsFunc(paths, hasStrongKeys):
		return tlsRefusal("the server's certificate rests on a short key: use RSA with at least %d bits", rsaBitsMin)
	}
	return verifyName(leaf, names, isListed)
}

func hasStrongKeys(path []*x509.Certificate) bool {
	return !slices.ContainsFunc(path, func(certificate *x509.Certificate) bool {
		key, isRSA := certificate.PublicKey.(*rsa.PublicKey)
		return isRSA && key.N.BitLen() < rsaBitsMin
	})
}

func verifyName(leaf *x509.Certificate, names []string, isListed bool) error {
	presented := slices.Clone(leaf.DNSNames)
	for _, address := range leaf.IPAddresses {
		presented = append(presented, address.String())
	}

	// That is all that `openssl req -x509 -subj /CN=host` writes.
	hasCommonName := isListed && len(presented)+len(leaf.URIs)+len(leaf.EmailAddresses) == 0 && leaf.Subject.CommonName != ""
	for _, name := range names {
		if leaf.VerifyHostname(name) == nil || hasCommonName && strings.EqualFold(name, leaf.Subject.CommonName) {
			return nil
		}
	}

	if hasCommonName {
		presented = []string{leaf.Subject.CommonName}
	}
	if len(presented) == 0 {
		return tlsRefusal("the server's certificate contains no host name: create one with subjectAltName %s", names[0])
	}
	return tlsRefusal("the server's certificate is for %s, not for %s", strings.Join(presented[:min(len(presented), 4)], ", "), names[0])
}
