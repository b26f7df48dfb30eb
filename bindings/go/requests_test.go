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
	// Each has its own name, because a client that takes one lock again and again sometimes asks whether others wait.
	for i := range 5 {
		is(t, c.Do(t.Context(), fmt.Sprint(t.Name(), i), func(context.Context) error { time.Sleep(time.Millisecond); return nil }), nil)
		commandTo(t, s.url(), "ECHO", "the-end")
		count := 0
		for lines.Scan() && !strings.Contains(lines.Text(), "the-end") {
			if !strings.Contains(lines.Text(), " lua] ") {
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
