package redsync

import (
	"regexp"
	"time"

	"github.com/libredlock/libredlock/bindings/go/internal/settings"
)

// The library's default time for connecting, and that for a node that the quorum needs. A node timeout turns the latter off.
const (
	minConnectTimeout = 500 * time.Millisecond
	maxConnectTimeout = 2 * time.Second
)

// shortConnectTimeoutURL matches a URL with Sentinels, with several addresses, or with a node timeout of its own.
var shortConnectTimeoutURL = regexp.MustCompile(
	`^[^:]*sentinel|,[^@]*$|[?&](addr|timeout|read_timeout|socket_timeout|commandTimeout|socketTimeout)=`)

// connectTimeoutOf returns how long connecting to a server may take, within the library's two defaults. Sentinels and the members of a
// cluster get the shorter one, because one that hangs delays the attempt on the next.
func connectTimeoutOf(given any) time.Duration {
	if url, isURL := given.(string); isURL {
		if shortConnectTimeoutURL.MatchString(url) {
			return minConnectTimeout
		}
		return maxConnectTimeout
	}

	dial, read, hasAlternatives := settings.Dialing(given)
	if hasAlternatives {
		return minConnectTimeout
	}

	timeout := maxConnectTimeout
	// redsync gives up after two read timeouts: one for the attempt, and one for its release.
	for _, limit := range []time.Duration{dial, 2 * read} {
		if limit > 0 {
			timeout = min(timeout, limit)
		}
	}
	return max(timeout, minConnectTimeout)
}

// hasShortDialTimeout reports whether the program has limited connecting to no more than the layer would allow. The default of go-redis is
// longer.
func hasShortDialTimeout(given any) bool {
	if _, isURL := given.(string); isURL {
		return false
	}
	dial, _, _ := settings.Dialing(given)
	return dial > 0 && dial <= maxConnectTimeout
}
