package redlock_test

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	redlock "github.com/libredlock/libredlock/bindings/go"
)

// identity is a certificate with its key. The file has both.
type identity struct {
	certificate *x509.Certificate
	key         *ecdsa.PrivateKey
	file        string
}

// issue returns a certificate for this machine. Without an issuer, it is that of a CA.
func issue(t *testing.T, issuer *identity, change func(*x509.Certificate)) *identity {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	is(t, err, nil)
	c := &x509.Certificate{NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour), BasicConstraintsValid: true}
	c.Subject.CommonName = rand.Text()
	id := &identity{c, key, filepath.Join(t.TempDir(), "identity.pem")}
	if issuer == nil {
		issuer, c.IsCA = id, true
	} else {
		c.IPAddresses = []net.IP{net.IPv4(127, 0, 0, 1)}
	}
	if change != nil {
		change(c)
	}
	public, err := x509.CreateCertificate(rand.Reader, c, issuer.certificate, key.Public(), issuer.key)
	is(t, err, nil)
	private, err := x509.MarshalPKCS8PrivateKey(key)
	is(t, err, nil)
	text := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: public})
	is(t, os.WriteFile(id.file, append(text, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: private})...), 0o600), nil)
	return id
}

// tlsServer returns the address of a new server.
func tlsServer(t *testing.T, id, ca *identity, arguments ...string) string {
	free, err := net.Listen("tcp", "127.0.0.1:0")
	is(t, err, nil)
	_, port, _ := net.SplitHostPort(free.Addr().String())
	free.Close()
	newServer(t, append([]string{"--bind", "127.0.0.1", "-::1", "--tls-port", port, "--tls-cert-file", id.file, "--tls-key-file", id.file,
		"--tls-ca-cert-file", ca.file, "--tls-auth-clients", "no"}, arguments...)...)
	return free.Addr().String()
}

// peer returns the address of a server that reads, says this, and hangs up.
func peer(t *testing.T, answer string) string {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	is(t, err, nil)
	t.Cleanup(func() { listener.Close() })
	go func() {
		for conn, err := listener.Accept(); err == nil; conn, err = listener.Accept() {
			conn.Read(make([]byte, 1<<16))
			io.WriteString(conn, answer)
			conn.Close()
		}
	}()
	return listener.Addr().String()
}

func TestTLSLocksWithWhomItTrustsAndSaysWhyNot(t *testing.T) {
	ca, stranger := issue(t, nil, nil), issue(t, nil, nil)
	good, foreign := issue(t, ca, nil), issue(t, stranger, nil)
	alone := issue(t, nil, func(c *x509.Certificate) { c.Subject.CommonName = "localhost" })
	at := func(id *identity, arguments ...string) string {
		return "rediss://" + tlsServer(t, id, ca, arguments...)
	}
	with := func(change func(*x509.Certificate)) string { return at(issue(t, ca, change)) }
	named := func(url string) string { return strings.Replace(url, "127.0.0.1", "localhost", 1) }
	usual, mutual, old := at(good), at(good, "--tls-auth-clients", "yes"), at(good, "--tls-auth-clients", "yes", "--tls-protocols", "TLSv1.2")
	trusting, own := redlock.WithTLSCAFile(ca.file), redlock.WithTLSCertificate(good.file, good.file)
	for name, test := range map[string]struct {
		url     string
		option  redlock.Option
		refusal string
	}{
		"address":             {usual, trusting, ""},
		"name":                {named(with(func(c *x509.Certificate) { c.DNSNames = []string{"localhost"} })), trusting, ""},
		"its own CA":          {named(at(alone)), redlock.WithTLSCAFile(alone.file), ""},
		"insecure":            {at(foreign), redlock.WithTLSInsecure(), ""},
		"mutual":              {mutual, own, ""},
		"mutual with 1.2":     {old, own, ""},
		"another CA":          {at(foreign), trusting, "not signed by a trusted CA"},
		"another name":        {named(usual), trusting, "is for 127.0.0.1, not for localhost"},
		"another common name": {at(alone), redlock.WithTLSCAFile(alone.file), "127.0.0.1"},
		"only a common name": {named(with(func(c *x509.Certificate) { c.Subject.CommonName, c.IPAddresses = "localhost", nil })),
			trusting, "contains no host name"},
		"for clients": {with(func(c *x509.Certificate) { c.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth} }),
			trusting, "the server's certificate is not"},
		"expired":            {with(func(c *x509.Certificate) { c.NotAfter = time.Now().Add(-time.Minute) }), trusting, "has expired"},
		"anonymous":          {mutual, trusting, "requires a client certificate"},
		"anonymous with 1.2": {old, trusting, "requires a client certificate"},
		"foreign client":     {mutual, redlock.WithTLSCertificate(foreign.file, foreign.file), "refuses the connection: unknown c"},
		"old ciphers":        {at(good, "--tls-protocols", "TLSv1.2", "--tls-ciphers", "ECDHE-ECDSA-AES128-SHA"), trusting, "ciphers"},
		"another key":        {usual, redlock.WithTLSCertificate(good.file, foreign.file), "private key does not"},
		"missing file":       {usual, redlock.WithTLSCAFile(ca.file + "x"), "cannot read certificate " + ca.file + "x: no such file"},
		"empty file":         {usual, redlock.WithTLSCAFile(os.DevNull), "no certificate in it"},
		"plain server":       {strings.Replace(nodes()[0], "redis", "rediss", 1) + "?dial_timeout=1", trusting, "use redis://"},
		"plain client":       {strings.Replace(usual, "rediss", "redis", 1), trusting, "rediss://"},
		"web server":         {"rediss://" + peer(t, "HTTP/1.1 400 Bad Request\r\n\r\n"), trusting, "is not a Redis server"},
	} {
		t.Run(name, func(t *testing.T) {
			c, err := connect(t, []string{test.url}, trusting, test.option)
			if test.refusal != "" {
				isRefusal(t, err, test.refusal)
				return
			}
			is(t, err, nil)
			is(t, lock(t, c, t.Name()).Unlock(), nil)
		})
	}
}

func TestAHandshakeThatIsCutMaySucceedLater(t *testing.T) {
	const internalError = "\x15\x03\x03\x00\x02\x02\x50"
	for _, answer := range []string{"", "\x16\x03\x03", internalError} {
		c, err := redlock.New([]string{"rediss://" + peer(t, answer)}, redlock.WithTLSInsecure(), redlock.WithConnectTimeout(5*time.Second))
		is(t, err, nil)
		eventually(t, "the failure is known", func() bool {
			_, err = c.TryLock(context.Background(), t.Name())
			is(t, err, redlock.ErrNoQuorum)
			return strings.Contains(err.Error(), "TLS: the server")
		})
		c.Close()
	}
}

func TestRenewedCertificatesAreRead(t *testing.T) {
	ca, former := issue(t, nil, nil), issue(t, nil, nil)
	c, err := connect(t, []string{"rediss://" + tlsServer(t, issue(t, ca, nil), ca)}, redlock.WithTLSCAFile(former.file))
	isRefusal(t, err, "not signed by a trusted CA")
	is(t, os.Rename(ca.file, former.file), nil)
	eventually(t, "it connects", func() bool { return c.WaitReady(context.Background()) == nil })
}
