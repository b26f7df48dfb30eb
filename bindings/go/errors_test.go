package redlock_test

import (
	"context"
	"strings"
	"testing"
	"unicode"
	"unicode/utf8"
)

func TestAnErrorShowsAnyNameOnOneShortLine(t *testing.T) {
	c := client(t)
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	for _, rest := range []string{"\nsecond line", "\x1b[31m", "o'brien\r", "\xff", strings.Repeat("é", 450)} {
		name := t.Name() + rest
		lease := lock(t, c, name)
		_, busy := c.TryLock(t.Context(), name)
		_, late := c.Lock(ended, name)
		is(t, lease.Unlock(), nil)
		for _, err := range []error{busy, late, lease.Unlock()} {
			text := err.Error()
			if strings.ContainsFunc(text, unicode.IsControl) || !utf8.ValidString(text) || len(text) > 500 || !strings.Contains(text, t.Name()) {
				t.Errorf("%q", text)
			}
		}
	}
}
