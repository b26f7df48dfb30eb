package redlock_test

import (
	"cmp"
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"io"
	"maps"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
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
func issue(t *testing.T, issuer *identity) *identity {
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
	public, err := x509.CreateCertificate(rand.Reader, c, issuer.certificate, key.Public(), issuer.key)
	is(t, err, nil)
	private, err := x509.MarshalPKCS8PrivateKey(key)
	is(t, err, nil)
	text := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: public})
	is(t, os.WriteFile(id.file, append(text, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: private})...), 0o600), nil)
	return id
}

// freePort leaves a port in the state TIME_WAIT, in which a server can bind it, but the kernel does not offer it to another test.
func freePort(t *testing.T) string {
	free, err := net.Listen("tcp", "127.0.0.1:0")
	is(t, err, nil)
	defer free.Close()
	near, err := net.Dial("tcp", free.Addr().String())
	is(t, err, nil)
	defer near.Close()
	far, err := free.Accept()
	is(t, err, nil)
	far.Close()
	_, port, _ := net.SplitHostPort(free.Addr().String())
	return port
}

// tlsServer returns the address of a new server.
func tlsServer(t *testing.T, id, ca *identity, arguments ...string) string {
	port := freePort(t)
	newServer(t, append([]string{"--bind", "127.0.0.1", "-::1", "--tls-port", port, "--tls-cert-file", id.file, "--tls-key-file", id.file,
		"--tls-ca-cert-file", ca.file, "--tls-auth-clients", "no"}, arguments...)...)
	return "127.0.0.1:" + port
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

type tlsClient struct {
	CA, Cert, Key string
	Insecure      bool
}

// options gives the files in a folder by their paths, or as text.
func (c tlsClient) options(t *testing.T, folder string, asText bool) (options []redlock.Option) {
	path := func(name string) string {
		if filepath.IsAbs(name) {
			return name
		}
		return filepath.Join(folder, name)
	}
	text := func(name string) []byte {
		contents, err := os.ReadFile(path(name))
		is(t, err, nil)
		return contents
	}
	if c.CA != "" && asText {
		options = append(options, redlock.WithTLSCAPEM(text(c.CA)))
	} else if c.CA != "" {
		options = append(options, redlock.WithTLSCAFile(path(c.CA)))
	}
	if c.Cert != "" && asText {
		options = append(options, redlock.WithTLSCertificatePEM(text(c.Cert), text(c.Key)))
	} else if c.Cert != "" {
		options = append(options, redlock.WithTLSCertificate(path(c.Cert), path(c.Key)))
	}
	if c.Insecure {
		options = append(options, redlock.WithTLSInsecure())
	}
	return options
}

func TestTheTLSSetUpsOfAllImplementations(t *testing.T) {
	var table struct {
		Script   []string
		Defaults map[string]string `json:"server_defaults"`
		Setups   []struct {
			Name, Host, Expect string
			Server, Differs    map[string]string
			Client             tlsClient
			FilesOnly          bool `json:"files_only"`
		}
	}
	readTable(t, "tls.json", &table)
	script := exec.Command("sh", "-ec", strings.Join(table.Script, "\n"))
	script.Dir = t.TempDir()
	if output, err := script.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, output)
	}
	implementation := map[string]string{"cgo": "rustls", "wasm": "go"}[client(t).Backend()]
	for _, setup := range table.Setups {
		t.Run(setup.Name, func(t *testing.T) {
			settings, port := maps.Clone(table.Defaults), freePort(t)
			maps.Copy(settings, setup.Server)
			arguments := []string{"--bind", "127.0.0.1", "-::1", "--tls-port", port}
			for name, value := range settings {
				if strings.HasSuffix(name, "-file") {
					value = filepath.Join(script.Dir, value)
				}
				arguments = append(arguments, "--"+name, value)
			}
			newServer(t, arguments...)
			url, want := "rediss://"+cmp.Or(setup.Host, "127.0.0.1")+":"+port, cmp.Or(setup.Differs[implementation], setup.Expect)
			for _, asText := range []bool{false, true} {
				if asText && setup.FilesOnly {
					continue
				}
				c, err := connect(t, []string{url}, setup.Client.options(t, script.Dir, asText)...)
				if want == "locked" {
					is(t, err, nil)
					is(t, lock(t, c, t.Name()).Unlock(), nil)
				} else if is(t, err, redlock.ErrConfig); !regexp.MustCompile("(?i)" + want).MatchString(err.Error()) {
					t.Errorf("%q is not in: %v", want, err)
				}
			}
		})
	}
}

func TestARootThatIsRejectedForServersIsNotTrusted(t *testing.T) {
	ca := issue(t, nil)
	url := "rediss://" + tlsServer(t, issue(t, ca), ca)
	for setting, isTrusted := range map[string]bool{"-addtrust serverAuth": true, "-addtrust emailProtection": false, "-addreject serverAuth": false} {
		text, err := exec.Command("openssl", append(strings.Fields("x509 -trustout -setalias mine "+setting), "-in", ca.file)...).Output()
		is(t, err, nil)
		if _, err := connect(t, []string{url}, redlock.WithTLSCAPEM(text)); (err == nil) != isTrusted {
			t.Error(setting, err)
		}
	}
}

func TestAMismatchOfProtocolsIsNamed(t *testing.T) {
	t.Parallel()
	ca := issue(t, nil)
	for url, refusal := range map[string]string{
		strings.Replace(nodes()[0], "redis", "rediss", 1) + "?dial_timeout=1": "use redis://",
		"redis://" + tlsServer(t, issue(t, ca), ca):                           "rediss://",
		"rediss://" + peer(t, "HTTP/1.1 400 Bad Request\r\n\r\n"):             "is not a Redis server",
	} {
		_, err := connect(t, []string{url}, redlock.WithTLSCAFile(ca.file))
		isRefusal(t, err, refusal)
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
	ca, former := issue(t, nil), issue(t, nil)
	c, err := connect(t, []string{"rediss://" + tlsServer(t, issue(t, ca), ca)}, redlock.WithTLSCAFile(former.file))
	isRefusal(t, err, "not signed by a trusted CA")
	is(t, os.Rename(ca.file, former.file), nil)
	eventually(t, "it connects", func() bool { return c.WaitReady(context.Background()) == nil })
}

// Such a server issues session tickets, but aborts a handshake that presents one.
func TestAClientConnectsAgainToAServerWithoutASessionCache(t *testing.T) {
	ca, port := issue(t, nil), freePort(t)
	id := issue(t, ca)
	s := newServer(t, "--bind", "127.0.0.1", "--tls-port", port, "--tls-cert-file", id.file, "--tls-key-file", id.file,
		"--tls-ca-cert-file", ca.file, "--tls-session-caching", "no")
	c, err := connect(t, []string{"rediss://127.0.0.1:" + port}, redlock.WithTLSCAFile(ca.file), redlock.WithTLSCertificate(id.file, id.file))
	is(t, err, nil)
	admin, err := net.Dial("unix", s.socket)
	is(t, err, nil)
	defer admin.Close()
	for range 3 {
		lease, err := c.TryLock(context.Background(), t.Name())
		is(t, err, nil)
		is(t, lease.Unlock(), nil)
		_, err = io.WriteString(admin, "CLIENT KILL TYPE normal\r\n")
		is(t, err, nil)
		_, err = admin.Read(make([]byte, 16))
		is(t, err, nil)
		time.Sleep(50 * time.Millisecond)
	}
}

func TestAKeyInPlaceOfTheNameOfItsFileIsNotQuoted(t *testing.T) {
	ca := issue(t, nil)
	text, err := os.ReadFile(ca.file)
	is(t, err, nil)
	_, err = connect(t, []string{"rediss://127.0.0.1:" + freePort(t)}, redlock.WithTLSCAFile(ca.file), redlock.WithTLSCertificate(ca.file, string(text)))
	isRefusal(t, err, "is not the path of a file")
	if strings.Contains(err.Error(), strings.Split(string(text), "\n")[1]) {
		t.Error(err)
	}
}

func TestUnusedTLSOptionsAreRefusedOnlyWithAPassword(t *testing.T) {
	unused := redlock.WithTLSCAFile(issue(t, nil).file)
	_, err := connect(t, nodes(), unused)
	is(t, err, nil)
	_, err = connect(t, nodes(), unused, redlock.WithLogin("", "secret"))
	isRefusal(t, err, "rediss://")
}
