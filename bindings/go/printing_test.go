package redlock_test

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"strings"
	"testing"

	"github.com/libredlock/libredlock/bindings/go"
)

const printedPassword = "open-sesame"

// showsNoPassword prints the values in every usual way.
func showsNoPassword(t *testing.T, values ...any) {
	t.Helper()
	for _, value := range values {
		var text strings.Builder
		verbs := []string{"%v", "%+v", "%#v"}
		switch value.(type) {
		case error, fmt.Stringer:
			// For other types these verbs are mistakes, and make fmt read the fields of a running client without its mutex.
			verbs = append(verbs, "%s", "%q")
		}
		for _, verb := range verbs {
			fmt.Fprintf(&text, verb+"\n", value)
		}
		slog.New(slog.NewTextHandler(&text, nil)).Info("", "value", value)
		slog.New(slog.NewJSONHandler(&text, nil)).Info("", "value", value)
		if strings.Contains(text.String(), printedPassword) {
			t.Errorf("%T shows the password:\n%s", value, &text)
		}
	}
}

func TestPrintedCredentialsShowNoPassword(t *testing.T) {
	login := redlock.Credentials{Username: "app", Password: redlock.NewSecret(printedPassword)}
	showsNoPassword(t, login, &login, login.Password, struct{ unexported redlock.Credentials }{login})
	nested := struct {
		Value   redlock.Credentials
		Pointer *redlock.Credentials
		List    []redlock.Credentials
	}{login, &login, []redlock.Credentials{login}}
	if text := fmt.Sprintf("%v %+v %#v", nested, nested, nested); strings.Contains(text, printedPassword) || strings.Count(text, "app") != 6 {
		t.Error(text)
	}
	showsNoPassword(t, nested)
	if encoded, _ := json.Marshal(nested); strings.Contains(string(encoded), printedPassword) || strings.Count(string(encoded), "app") != 3 {
		t.Error(string(encoded))
	}
}

func TestCredentialsCanBeReadFromJSON(t *testing.T) {
	var login redlock.Credentials
	if err := json.Unmarshal([]byte(`{"username": "app", "password": "open-sesame"}`), &login); err != nil {
		t.Fatal(err)
	}
	if login.Username != "app" || login.Password.Reveal() != printedPassword {
		t.Error(login)
	}
}

func TestAPrintedClientShowsNoPassword(t *testing.T) {
	url := newServer(t, "--requirepass", printedPassword).url()
	provide := func(context.Context) (redlock.Credentials, error) {
		return redlock.Credentials{Password: redlock.NewSecret(printedPassword)}, nil
	}
	for url, option := range map[string]redlock.Option{
		url + "?pass=" + printedPassword: redlock.WithLabel("printed"),
		url:                              redlock.WithLogin("", printedPassword),
		url + "?db=1":                    redlock.WithCredentials(provide),
	} {
		c := clientOf(t, []string{url}, option)
		lease, err := c.Lock(t.Context(), "printed")
		is(t, err, nil)
		_, refusal := c.Lock(t.Context(), "printed", redlock.WithWait(0))
		is(t, refusal, redlock.ErrNotAcquired)
		showsNoPassword(t, option, c, statsOf(t, c), lease, lease.Context(), refusal)
		is(t, lease.Unlock(), nil)
	}
}

func TestAPrintedErrorShowsNoPassword(t *testing.T) {
	url := nodes()[0]
	login := "//nobody:" + printedPassword + "@"
	for url, option := range map[string]redlock.Option{
		strings.Replace(url, "//", login, 1):                         redlock.WithLabel("refused"),
		strings.Replace(url, "//", login, 1) + "/no-database":        redlock.WithLabel("malformed"),
		url + "?sentinel_password=" + printedPassword + "&db=broken": redlock.WithLabel("parameter"),
		strings.Replace(url, "redis", "rediss", 1):                   redlock.WithTLSCertificatePEM([]byte(printedPassword), []byte(printedPassword)),
	} {
		_, err := connect(t, []string{url}, option)
		if err == nil {
			t.Fatal(url, "is accepted")
		}
		showsNoPassword(t, option, err)
	}
}
