package redlock

import (
	"cmp"
	"errors"
	"fmt"
	"net/url"
	"os"
	"reflect"
	"regexp"
	"strconv"
	"strings"
)

var (
	// A comma without a scheme behind the next one belongs to the password before it.
	nextServer = regexp.MustCompile(`[,;]+([^,;]*://)`)
	noServer   = "no server is known: set REDLOCK_SERVERS or REDIS_URL, or give New a URL"
)

// splitServers returns the URLs of a list as people write it into a variable, like the command redlock: separated by white space,
// commas or semicolons, in quotes or not, also as a list in JSON.
func splitServers(text string) (urls []string) {
	text = strings.TrimSpace(strings.TrimPrefix(text, "\ufeff"))
	if inner := unquoted(text); strings.HasPrefix(inner, "[") || !strings.ContainsAny(inner, `"'`) {
		text = inner
	}
	if strings.HasPrefix(text, "[") && strings.HasSuffix(text, "]") {
		text = text[1 : len(text)-1]
	}
	for _, word := range strings.Fields(nextServer.ReplaceAllString(text, " $1")) {
		if word = unquoted(strings.Trim(word, ",;")); word != "" {
			urls = append(urls, word)
		}
	}
	return urls
}

func unquoted(text string) string {
	if n := len(text); n > 1 && text[0] == text[n-1] && (text[0] == '"' || text[0] == '\'') {
		return text[1 : n-1]
	}
	return text
}

// fromEnvironment returns the servers that the environment names, and sets the password for those whose URL has none.
func fromEnvironment(c *config) []string {
	// Files that become variables, such as Kubernetes' secrets, often end with a line break.
	password := strings.TrimRight(os.Getenv("REDLOCK_PASSWORD"), "\r\n")
	if _, isSet := c.strings["password"]; !isSet && password != "" {
		c.strings["password"] = password
	}
	return splitServers(cmp.Or(os.Getenv("REDLOCK_SERVERS"), os.Getenv("REDIS_URL")))
}

// NewLike creates a client for the server that a program already uses with go-redis: NewLike(rdb.Options()). It reads the
// address, the login, the database and whether TLS is used. Certificates are set with [WithTLSCAFile] and [WithTLSCertificate].
func NewLike(redisOptions any, options ...Option) (*Client, error) {
	server, err := urlOf(redisOptions)
	if err != nil {
		return nil, invalid("new", "", err.Error())
	}
	return New([]string{server}, options...)
}

// urlOf reads the fields of redis.Options by their names, so that this module does not depend on go-redis.
func urlOf(redisOptions any) (string, error) {
	value := reflect.Indirect(reflect.ValueOf(redisOptions))
	if value.Kind() != reflect.Struct || !value.FieldByName("Addr").IsValid() {
		return "", fmt.Errorf("%T is not redis.Options; give New the URLs", redisOptions)
	}
	text := func(name string) string {
		if field := value.FieldByName(name); field.Kind() == reflect.String {
			return field.String()
		}
		return ""
	}
	isSet := func(name string) bool {
		field := value.FieldByName(name)
		return field.IsValid() && !field.IsZero()
	}
	for _, name := range []string{"CredentialsProvider", "CredentialsProviderContext", "StreamingCredentialsProvider"} {
		if isSet(name) {
			return "", errors.New(name + " is not known here; use WithPasswordFile")
		}
	}
	server := url.URL{Scheme: "redis", Host: cmp.Or(text("Addr"), "localhost:6379")}
	if user, password := text("Username"), text("Password"); user != "" || password != "" {
		server.User = url.UserPassword(user, password)
	}
	database := "0"
	if field := value.FieldByName("DB"); field.CanInt() {
		database = strconv.FormatInt(field.Int(), 10)
	}
	if text("Network") == "unix" || strings.HasPrefix(server.Host, "/") {
		server.Scheme, server.Path, server.Host = "unix", server.Host, ""
		server.User = nil
		server.RawQuery = url.Values{"db": {database}, "user": {text("Username")}, "pass": {text("Password")}}.Encode()
		return server.String(), nil
	}
	if isSet("TLSConfig") {
		server.Scheme = "rediss"
	}
	server.Path = "/" + database
	return server.String(), nil
}
