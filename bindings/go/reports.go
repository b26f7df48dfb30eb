package redlock

import (
	"context"
	"log/slog"
	"time"

	"github.com/libredlock/libredlock/bindings/go/internal/bubble"
	"github.com/libredlock/libredlock/bindings/go/internal/capi"
)

// reportInterval is how often the library is asked for its reports about long waits, failing extensions and lost locks.
const reportInterval = 500 * time.Millisecond

// scheduleReportCheck makes sure that checkReports runs soon. It needs tablesMu.
func (e *engine) scheduleReportCheck() {
	if !e.isReportCheckDue {
		e.isReportCheckDue = true
		time.AfterFunc(reportInterval, e.checkReports)
	}
}

func (e *engine) checkReports() {
	e.logReports()

	// From here on, a lock call starts the timer itself.
	e.tablesMu.Lock()
	e.isReportCheckDue = false
	isNeeded := len(e.ops) > 0
	e.tablesMu.Unlock()

	e.withHandle(func(h capi.Handle) { isNeeded = isNeeded || h.ExpectsReports() })
	if isNeeded {
		e.tablesMu.Lock()
		defer e.tablesMu.Unlock()
		e.scheduleReportCheck()
	}
}

// logReports passes the library's reports to the logger. The library words and limits them.
func (e *engine) logReports() {
	for {
		var report *capi.WaitReport
		e.withHandle(func(h capi.Handle) {
			// Releases that only the replicas lack deserve a warning, but are no error.
			if report = h.NextReport(); report != nil && report.Reason == capi.ReportLeftBehind && !report.IsOnlyAboutReplicas {
				e.closeFailure.CompareAndSwap(nil, unconfirmedCloseFailure(report.Message))
			}
		})
		if report == nil {
			return
		}

		var attributes []any
		if report.Resource != "" {
			attributes = []any{"resource", report.Resource}
		}
		switch {
		case e.waitsForOwnLock(report):
			e.logRateLimited("calls were waiting for their own lock", slog.LevelWarn,
				"redlock: a call waits for a lock that its own context holds; locks are not re-entrant", attributes...)
		case report.Level == capi.LevelWarning:
			e.log.Warn("redlock: "+report.Message, attributes...)
		case report.Level == capi.LevelInfo:
			e.log.Info("redlock: "+report.Message, attributes...)
		}
	}
}

// logRateLimited writes a record that can occur once for each lock, within the library's limit for reports. The topic completes the
// words "12 more" in the summary of those that were left out.
func (e *engine) logRateLimited(topic string, level slog.Level, message string, attributes ...any) {
	isAdmitted := true
	bubble.Outside(func() {
		if e.withHandle(func(h capi.Handle) { isAdmitted = h.AdmitReport(topic) }); !isAdmitted {
			e.tablesMu.Lock()
			defer e.tablesMu.Unlock()
			e.scheduleReportCheck()
		}
	})
	if isAdmitted {
		e.log.Log(context.Background(), level, message, attributes...)
	}
}

// waitsForOwnLock reports whether the context of the waiting call comes from a lease that is in its way. Other goroutines of this
// client that hold the lock are ordinary competitors.
func (e *engine) waitsForOwnLock(report *capi.WaitReport) bool {
	e.tablesMu.Lock()
	op := e.ops[report.Tag]
	e.tablesMu.Unlock()
	if op == nil || op.lease == nil {
		return false
	}

	own := 0
	for _, token := range report.OwnTokens {
		if op.lease.callerCtx.Value(tokenKey(token)) != nil {
			own++
		}
	}
	// A semaphore admits the caller as soon as any other holder leaves.
	return own > 0 && (own == len(report.OwnTokens) || !op.lease.isSemaphore)
}
