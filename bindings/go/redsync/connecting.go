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

// nodeTimeoutParameter matches the parameters of a URL that the library takes as its node timeout.
var nodeTimeoutParameter = regexp.MustCompile(`[?&](timeout|read_timeout|socket_timeout|commandTimeout|socketTimeout)=`)

// dialing has the settings of a server that decide how long connecting may take.
type dialing struct {
	timeout time.Duration
	// followsContext is set if go-redis would end its login when the mutex's timeout has passed.
	followsContext bool
	hasNodeTimeout bool
}

func dialingOf(given any) dialing {
	if url, isURL := given.(string); isURL {
		return dialing{timeout: maxConnectTimeout, hasNodeTimeout: nodeTimeoutParameter.MatchString(url)}
	}
	timeout, followsContext := settings.Dialing(given)
	if timeout <= 0 {
		timeout = maxConnectTimeout
	}
	return dialing{timeout: min(timeout, maxConnectTimeout), followsContext: followsContext}
}

// connectTimeout returns the time that go-redis would get for connecting, within the library's two defaults. It returns
// libraryTimeouts if there is no node timeout, because the library then chooses between the two by itself.
func connectTimeout(servers []*server, nodeTimeout time.Duration) time.Duration {
	longest, hasNodeTimeout := minConnectTimeout, nodeTimeout != libraryTimeouts
	for _, s := range servers {
		timeout := s.dialing.timeout
		if s.dialing.followsContext && nodeTimeout != libraryTimeouts {
			timeout = min(timeout, nodeTimeout)
		}
		longest, hasNodeTimeout = max(longest, timeout), hasNodeTimeout || s.dialing.hasNodeTimeout
	}
	if !hasNodeTimeout {
		return libraryTimeouts
	}
	return longest
}
