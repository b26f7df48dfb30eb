// Package goredis tests redlock.NewLike with real clients of go-redis, by the table that all packages share.
package goredis

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	redlock "github.com/libredlock/libredlock/bindings/go"
	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/auth"
)

const conformance = "../../../conformance/"

// values are the placeholders of the table.
var values map[string]any

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func TestMain(m *testing.M) {
	servers := exec.Command(conformance + "client-servers")
	servers.Stderr = os.Stderr
	input, output := must(servers.StdinPipe()), must(servers.StdoutPipe())
	must(0, servers.Start())
	must(0, json.NewDecoder(output).Decode(&values))
	m.Run()
	must(0, errors.Join(input.Close(), servers.Wait()))
}

func value(name string) string { return fmt.Sprint(values[name]) }

type address struct {
	Host string
	Port int
}

func (a address) String() string { return fmt.Sprint(a.Host, ":", a.Port) }

type settings struct {
	address
	Kind, URL, Path, Username, Password, Master, Role, Prefix string

	DB                 int
	Provider           *struct{ Username, Password string }
	Sentinels, Members []address
	SentinelPassword   string `json:"sentinel_password"`
	AddressMap         bool   `json:"address_map"`

	TLS         bool
	Verify      *bool  `json:"tls_verify"`
	CAFile      string `json:"tls_ca_file"`
	CA          string `json:"tls_ca_pem"`
	CertFile    string `json:"tls_cert_file"`
	Cert        string `json:"tls_cert_pem"`
	KeyFile     string `json:"tls_key_file"`
	Key         string `json:"tls_key_pem"`
	KeyPassword string `json:"tls_key_password"`
}

type expectation struct {
	Result, Server, Warning, Setting, Mentions string
	DB                                         int
	Masters                                    map[string]string
}

// names are those that go-redis has for the settings of the table.
var names = map[string]string{"role": "ReplicaOnly", "address_map": "Dialer"}

// fill replaces the placeholders in the table.
func fill(table []byte) []byte {
	table = regexp.MustCompile(`"\$\{[\w.]+\}"`).ReplaceAllFunc(table, func(whole []byte) []byte {
		return must(json.Marshal(values[string(whole[3:len(whole)-2])]))
	})
	return []byte(os.Expand(string(table), value))
}

func TestTheSettingsOfAllPackages(t *testing.T) {
	var table struct {
		Cases []struct {
			Name        string
			Settings    json.RawMessage
			Expect      expectation
			Differences map[string]struct{ Expect *expectation }
		}
	}
	must(0, json.Unmarshal(fill(must(os.ReadFile(conformance+"clients.json"))), &table))
	for _, c := range table.Cases {
		t.Run(c.Name, func(t *testing.T) {
			var s settings
			decoder := json.NewDecoder(bytes.NewReader(c.Settings))
			decoder.DisallowUnknownFields()
			must(0, decoder.Decode(&s))
			if s.Prefix != "" || s.KeyPassword != "" || s.Kind == "double" {
				t.Skip("go-redis has no such setting")
			}
			want := *cmp.Or(c.Differences["go"].Expect, &c.Expect)
			want.Setting = names[want.Setting]
			for _, given := range s.forms(t) {
				check(t, given, want)
				// A client fills in options while it connects.
				if client, isClient := given.(redis.UniversalClient); isClient && want.Result == "locks" {
					must(client.Exists(t.Context(), "any").Result())
					check(t, given, want)
				}
			}
		})
	}
}

func (s settings) tlsConfig() *tls.Config {
	if !s.TLS {
		return nil
	}
	read := func(text, file string) []byte {
		if file != "" {
			return must(os.ReadFile(file))
		}
		return []byte(text)
	}
	config := &tls.Config{InsecureSkipVerify: s.Verify != nil && !*s.Verify}
	if ca := read(s.CA, s.CAFile); len(ca) > 0 {
		config.RootCAs = x509.NewCertPool()
		config.RootCAs.AppendCertsFromPEM(ca)
	}
	if certificate := read(s.Cert, s.CertFile); len(certificate) > 0 {
		config.Certificates = []tls.Certificate{must(tls.X509KeyPair(certificate, read(s.Key, s.KeyFile)))}
	}
	return config
}

// forms returns everything that a program with these settings could pass to NewLike.
func (s settings) forms(t *testing.T) []any {
	universal := &redis.UniversalOptions{DB: s.DB, Username: s.Username, Password: s.Password, TLSConfig: s.tlsConfig(),
		MasterName: s.Master, SentinelPassword: s.SentinelPassword, ReadOnly: s.Role == "replica", IsClusterMode: s.Kind == "cluster"}
	for _, a := range append(s.Sentinels, s.Members...) {
		universal.Addrs = append(universal.Addrs, a.String())
	}
	if s.Provider != nil {
		universal.CredentialsProvider = func() (string, string) { return s.Provider.Username, s.Provider.Password }
	}
	if s.AddressMap {
		universal.Dialer = new(net.Dialer).DialContext
	}
	switch {
	case s.Kind == "sentinel":
		return []any{universal, universal.Failover()}
	case s.Kind == "cluster":
		return []any{universal, universal.Cluster(), closed(t, redis.NewClusterClient(universal.Cluster()))}
	case s.URL != "":
		options := must(redis.ParseURL(s.URL))
		options.Password = s.Password
		return []any{*options, closed(t, redis.NewClient(options))}
	}
	universal.Addrs = []string{cmp.Or(s.Path, s.address.String())}
	return []any{universal, universal.Simple(), closed(t, redis.NewUniversalClient(universal))}
}

func closed(t *testing.T, client redis.UniversalClient) redis.UniversalClient {
	t.Cleanup(func() { client.Close() })
	return client
}

func newLike(given any, log *bytes.Buffer, options ...redlock.Option) (*redlock.Client, error) {
	return redlock.NewLike(given, append(options, redlock.WithNodeTimeout(2*time.Second), redlock.WithConnectTimeout(5*time.Second),
		redlock.WithLogger(slog.New(slog.NewTextHandler(log, &slog.HandlerOptions{Level: slog.LevelWarn}))))...)
}

func control(t *testing.T, server string, db int) redis.UniversalClient {
	options := &redis.Options{Addr: value(server + ".control"), DB: db}
	if server != "open" {
		options.Password = value("password")
	}
	return closed(t, redis.NewClient(options))
}

func check(t *testing.T, given any, want expectation, options ...redlock.Option) {
	t.Helper()
	var log bytes.Buffer
	client, err := newLike(given, &log, options...)
	if want.Result == "refused" {
		if !errors.Is(err, redlock.ErrInvalid) || !strings.Contains(err.Error(), cmp.Or(want.Setting, want.Mentions)) {
			t.Errorf("%T: %v", given, err)
		}
		return
	}
	if err != nil {
		t.Fatalf("%T: %v", given, err)
	}
	defer client.Close()
	if warned := log.String(); (warned == "") != (want.Warning == "") || !strings.Contains(warned, want.Warning) {
		t.Errorf("%T: the log has %q", given, warned)
	}
	if want.Masters == nil {
		want.Masters = map[string]string{"": want.Server}
	}
	for tag, server := range want.Masters {
		err = client.Do(t.Context(), tag+t.Name(), func(ctx context.Context) error {
			if want.Result == "locks" && must(control(t, server, want.DB).Exists(ctx, tag+t.Name()).Result()) != 1 {
				t.Errorf("%T: the key is somewhere else", given)
			}
			return nil
		}, redlock.WithWait(20*time.Second))
		if (err == nil) != (want.Result == "locks") || strings.Contains(fmt.Sprint(err), "not-the-secret") {
			t.Errorf("%T: %v", given, err)
		}
	}
}

func TestWhatOnlyGoRedisCanBeGiven(t *testing.T) {
	plain, secure := "127.0.0.1:"+value("open.port"), "127.0.0.1:"+value("open.tls_port")
	failover := &redis.FailoverOptions{MasterName: "main", SentinelAddrs: []string{"127.0.0.1:" + value("sentinel.port")}}
	refused := func(mentions string) expectation { return expectation{Result: "refused", Mentions: mentions} }
	locks := expectation{Result: "locks", Server: "open"}
	warns := func(setting string) expectation {
		return expectation{Result: "locks", Server: "open", Warning: setting}
	}
	onConnect := func(context.Context, *redis.Conn) error { return nil }
	identity := must(tls.LoadX509KeyPair(value("cert_file"), value("key_file")))
	dialing := *closed(t, redis.NewClient(&redis.Options{Addr: plain, Dialer: new(net.Dialer).DialContext})).(*redis.Client).Options()
	dialing.Dialer = nil
	roots := must(x509.SystemCertPool())
	roots.AppendCertsFromPEM([]byte(value("ca_pem")))
	constrained := x509.NewCertPool()
	constrained.AddCertWithConstraint(identity.Leaf, func([]*x509.Certificate) error { return nil })
	pinning := &tls.Config{InsecureSkipVerify: true, VerifyConnection: func(tls.ConnectionState) error { return nil }}
	for name, test := range map[string]struct {
		given any
		want  expectation
	}{
		"failover client":         {closed(t, redis.NewFailoverClient(failover)), refused("FailoverOptions")},
		"failover cluster client": {closed(t, redis.NewFailoverClusterClient(failover)), refused("FailoverOptions")},
		"ring":                    {&redis.RingOptions{Addrs: map[string]string{"a": plain}}, refused("Ring")},
		"nil":                     {nil, refused("WithTestMode")},
		"nil client":              {(*redis.Client)(nil), refused("WithTestMode")},
		"text":                    {"redis://" + plain, refused("give New")},
		"stream":                  {&redis.Options{Addr: plain, StreamingCredentialsProvider: &stream{}}, refused("WithStreamingCredentials")},
		"no host":                 {&redis.Options{Addr: ":" + value("open.port")}, locks},
		"dialer":                  {&redis.Options{Addr: plain, Dialer: new(net.Dialer).DialContext}, refused("Dialer")},
		"copy without the dialer": {&dialing, locks},
		"hook":                    {&redis.Options{Addr: plain, OnConnect: onConnect}, refused("OnConnect")},
		"TLS on a socket":         {&redis.Options{Addr: value("open.path"), TLSConfig: &tls.Config{}}, refused("Unix socket")},
		"TLS 1.3":                 {&redis.Options{Addr: secure, TLSConfig: &tls.Config{RootCAs: roots, MinVersion: tls.VersionTLS13}}, warns("MinVersion")},
		"two certificates":        {&redis.Options{Addr: secure, TLSConfig: &tls.Config{RootCAs: roots, Certificates: []tls.Certificate{identity, identity}}}, warns("Certificates")},
		"system's and own CAs":    {&redis.Options{Addr: secure, TLSConfig: &tls.Config{RootCAs: roots, ServerName: "127.0.0.1"}}, locks},
		"server name":             {&redis.Options{Addr: secure, TLSConfig: &tls.Config{RootCAs: roots, ServerName: "redis"}}, refused("ServerName")},
		"constrained CA":          {&redis.Options{Addr: secure, TLSConfig: &tls.Config{RootCAs: constrained}}, refused("RootCAs")},
		"own verification":        {&redis.Options{Addr: secure, TLSConfig: pinning}, refused("VerifyConnection")},
	} {
		t.Run(name, func(t *testing.T) { check(t, test.given, test.want) })
	}
	t.Run("a CA option keeps verification on", func(t *testing.T) {
		check(t, &redis.Options{Addr: secure, TLSConfig: &tls.Config{InsecureSkipVerify: true}}, expectation{Result: "fails"},
			redlock.WithTLSCAPEM(must(os.ReadFile(otherCA(t)))))
	})
}

func otherCA(t *testing.T) string {
	file := t.TempDir() + "/ca"
	must(0, exec.Command("openssl", "req", "-x509", "-newkey", "ed25519", "-nodes", "-subj", "/CN=other", "-keyout", file+".key", "-out", file).Run())
	return file
}

// stream is an auth.StreamingCredentialsProvider.
type stream struct {
	sync.Mutex
	listener auth.CredentialsListener
	ended    chan struct{}
}

func (s *stream) Subscribe(listener auth.CredentialsListener) (auth.Credentials, auth.UnsubscribeFunc, error) {
	s.Lock()
	defer s.Unlock()
	s.listener = listener
	return auth.NewBasicCredentials("default", value("password")), func() error { close(s.ended); return nil }, nil
}

func TestAStreamOfCredentialsLogsOpenConnectionsInAgain(t *testing.T) {
	s := &stream{ended: make(chan struct{})}
	options := &redis.Options{Addr: "127.0.0.1:" + value("secured.port"), StreamingCredentialsProvider: s}
	client := must(newLike(options, new(bytes.Buffer), redlock.WithStreamingCredentials(options.StreamingCredentialsProvider),
		redlock.WithClientName("streamed")))
	lease := must(client.Lock(t.Context(), t.Name()))
	s.Lock()
	s.listener.OnNext(auth.NewBasicCredentials(value("user"), value("user_password")))
	s.Unlock()
	server, renewed := control(t, "secured", 0), regexp.MustCompile(`name=streamed .* user=`+value("user"))
	for end := time.Now().Add(30 * time.Second); !renewed.MatchString(server.ClientList(t.Context()).Val()); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(end) {
			t.Fatal("the connection keeps its user")
		}
	}
	if err := errors.Join(lease.Unlock(), client.Close()); err != nil {
		t.Error(err)
	}
	<-s.ended
}
