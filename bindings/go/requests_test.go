package redlock_test

import (
	"bufio"
	"context"
	"fmt"
	"net"
	"slices"
	"strings"
	"testing"
	"time"
)

func TestAShortBlockCostsOneRequestToLockAndOneToRelease(t *testing.T) {
	s := newServer(t)
	c := clientOf(t, []string{s.url()})
	monitor, err := net.Dial("unix", s.socket)
	is(t, err, nil)
	defer monitor.Close()
	lines := bufio.NewScanner(monitor)
	fmt.Fprint(monitor, "MONITOR\r\n")
	lines.Scan()
	var counts []int
	for range 5 {
		is(t, c.Do(t.Context(), t.Name(), func(context.Context) error { time.Sleep(time.Millisecond); return nil }), nil)
		commandTo(t, s.url(), "ECHO", "the-end")
		count := 0
		for lines.Scan() && !strings.Contains(lines.Text(), "the-end") {
			// Every 5 ms at most, the library sends a look at the queue along with a release. No call waits for it.
			isProbe := strings.Contains(lines.Text(), `"PTTL" "`+t.Name()+`:redlock-queue"`)
			if !isProbe && !strings.Contains(lines.Text(), " lua] ") {
				count++
			}
		}
		counts = append(counts, count)
	}
	// A busy machine can make a block long, and then its key is watched.
	if slices.Min(counts) != 2 {
		t.Error(counts)
	}
}
