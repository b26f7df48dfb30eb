package redlock

import (
	"context"
	"log/slog"
)

// defaultHandler passes each record to the default logger of that moment. A client in a package variable is created before the
// program calls [slog.SetDefault].
type defaultHandler struct{}

func (defaultHandler) Enabled(ctx context.Context, level slog.Level) bool {
	return slog.Default().Enabled(ctx, level)
}

func (defaultHandler) Handle(ctx context.Context, record slog.Record) error {
	return slog.Default().Handler().Handle(ctx, record)
}

func (defaultHandler) WithAttrs(attributes []slog.Attr) slog.Handler {
	return slog.Default().Handler().WithAttrs(attributes)
}

func (defaultHandler) WithGroup(name string) slog.Handler {
	return slog.Default().Handler().WithGroup(name)
}
