package redlock_test

import (
	"context"
	"log"
	"log/slog"
	"strings"
	"testing"

	"github.com/libredlock/libredlock/bindings/go"
)

func TestAClientUsesTheDefaultLoggerOfTheMoment(t *testing.T) {
	c, err := redlock.New(nil, redlock.WithTestMode(redlock.TestBypass))
	is(t, err, nil)
	defer c.Close()
	// SetDefault also redirects the package log, and does not undo that.
	defer log.SetFlags(log.Flags())
	defer log.SetOutput(log.Writer())
	defer slog.SetDefault(slog.Default())
	for _, level := range []slog.Level{slog.LevelInfo, slog.LevelWarn, slog.LevelDebug} {
		var written lockedBuffer
		slog.SetDefault(slog.New(slog.NewTextHandler(&written, &slog.HandlerOptions{Level: level})))
		is(t, c.Lead(t.Context(), "report", func(context.Context) error { return nil }), nil)
		if strings.Contains(written.String(), `level=INFO msg="redlock: leading" resource=report`) != (level <= slog.LevelInfo) {
			t.Errorf("the log with the level %v has %q", level, written.String())
		}
	}
}
