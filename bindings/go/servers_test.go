package redlock

import "testing"

func TestOptionsWithoutAnAddressMeanTheDefaultOfGoRedis(t *testing.T) {
	if url, err := urlOf(struct{ Addr string }{}); url != "redis://localhost:6379/0" {
		t.Error(url, err)
	}
}
