package redlock_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	redlock "github.com/libredlock/libredlock/bindings/go"
	"github.com/libredlock/libredlock/bindings/go/redsync"
)

// environmentCase is a case of environment.json. Its times are in milliseconds.
type environmentCase struct {
	ID, Form  string
	Variables map[string]string
	Query     string `json:"url_query"`
	Options   struct {
		MinReplicas  *int          `json:"min_replicas"`
		DefaultTTL   time.Duration `json:"default_ttl_ms"`
		RestartGuard string        `json:"restart_guard"`
	}
	Lock struct {
		TTL time.Duration `json:"ttl_ms"`
	}
	Expect         *expectation
	ExpectInMemory *expectation `json:"expect_in_memory"`
	Outcome        string
	url            string
}

type expectation struct {
	TTL            any  `json:"ttl_ms"`
	NoQuorum       bool `json:"no_quorum"`
	Error, Warning string
}

func TestTheVariablesOfAllLanguages(t *testing.T) {
	var table struct{ Cases []environmentCase }
	readTable(t, "environment.json", &table)
	for _, c := range table.Cases {
		c.url = nodes()[0]
		t.Run(c.ID, c.run)
		c.url, c.Expect = newNodeInMemory(), cmp.Or(c.ExpectInMemory, c.Expect)
		t.Run(c.ID+"_in_memory", c.run)
	}
}

func TestAVariableChoosesTheRestartGuard(t *testing.T) {
	var table struct{ Restarts []environmentCase }
	readTable(t, "environment.json", &table)
	for _, c := range table.Restarts {
		t.Run(c.ID, c.runRestart)
	}
}

func (c environmentCase) runRestart(t *testing.T) {
	server := &stage{t: t}
	server.startServer()
	c.url = server.url
	client, err := c.connect(t, &lockedBuffer{})
	is(t, err, nil)
	awaitOutcome := func(expected string) {
		eventually(t, "the outcome has "+expected, func() bool {
			err := client.Do(t.Context(), "job", func(context.Context) error { return errors.New("acquired the lock") }, redlock.WithWait(0))
			return strings.Contains(fmt.Sprint(err), expected)
		})
	}
	server.order("take")
	awaitOutcome("held")
	for _, order := range []string{"free", "kill", "start"} {
		server.order(order)
	}
	awaitOutcome(c.Outcome)
}

// connect sets the variables, and returns a client with the options of the case.
func (c environmentCase) connect(t *testing.T, log *lockedBuffer) (*redlock.Client, error) {
	for _, name := range []string{"REDLOCK_MIN_REPLICAS", "REDLOCK_TTL", "REDLOCK_RESTART_GUARD"} {
		t.Setenv(name, c.Variables[name])
	}
	timeout := 5 * time.Second
	if c.Expect != nil && c.Expect.NoQuorum {
		// The call waits for a missing replica until its timeout.
		timeout = 500 * time.Millisecond
	}
	options := []redlock.Option{redlock.WithNodeTimeout(timeout), redlock.WithConnectTimeout(5 * time.Second), warningsTo(log)}
	if c.Options.MinReplicas != nil {
		options = append(options, redlock.WithMinReplicas(*c.Options.MinReplicas))
	}
	if c.Options.DefaultTTL != 0 {
		options = append(options, redlock.WithDefaultTTL(c.Options.DefaultTTL*time.Millisecond))
	}
	if c.Options.RestartGuard == "seen" {
		options = append(options, redlock.WithRestartGuard(redlock.GuardSeen))
	}
	return connectWithOnly(t, []string{c.url + c.Query}, options...)
}

func (c environmentCase) run(t *testing.T) {
	var log lockedBuffer
	client, err := c.connect(t, &log)
	if c.Expect.Error != "" {
		if is(t, err, redlock.ErrConfig); client != nil || !strings.Contains(err.Error(), c.Expect.Error) {
			t.Error(err)
		}
		return
	}
	is(t, err, nil)
	left, err := c.lock(t, client)
	if c.Expect.NoQuorum {
		is(t, err, redlock.ErrNoQuorum)
		return
	}
	ttl, isGiven := c.Expect.TTL.(float64)
	if !isGiven {
		ttl = float64(redlock.DefaultTTL.Milliseconds())
	}
	if err != nil || left <= ttl*3/4 || left > ttl {
		t.Error(left, err)
	}
	warned := log.String()
	if strings.HasPrefix(c.url, memoryURL) {
		warned = memoryWarning.ReplaceAllString(warned, "")
	}
	if (warned == "") != (c.Expect.Warning == "") || !strings.Contains(warned, c.Expect.Warning) {
		t.Errorf("the log has %q", warned)
	}
}

// lock returns the PTTL of the key under the lock.
func (c environmentCase) lock(t *testing.T, client *redlock.Client) (left float64, err error) {
	form, options := client.Do, []redlock.LockOption{redlock.WithWait(0)}
	if c.Form == "lead" {
		form, options = client.Lead, nil
	}
	if c.Lock.TTL != 0 {
		options = append(options, redlock.WithTTL(c.Lock.TTL*time.Millisecond))
	}
	err = form(t.Context(), c.ID, func(context.Context) (err error) {
		if strings.HasPrefix(c.url, memoryURL) {
			left = askInMemory(t, client, "PTTL", c.ID)
			return nil
		}
		left, err = strconv.ParseFloat(commandTo(t, nodes()[0], "PTTL", c.ID)[1:], 64)
		return err
	}, options...)
	return left, err
}

func TestRedsyncFollowsMinReplicasAndDoesNotReadTheTTL(t *testing.T) {
	t.Setenv("REDLOCK_MIN_REPLICAS", "1")
	t.Setenv("REDLOCK_TTL", "soon")
	mutexes := redsync.New(redsync.NewPool(nodes()[0] + "?timeout=2s&connect_timeout=5s"))
	defer mutexes.Close()
	if err := mutexes.NewMutex(t.Name()).TryLock(); !strings.Contains(fmt.Sprint(err), "0 of 1 replicas") {
		t.Error(err)
	}
}

func TestRedsyncReadsTheVariableForTheRestartGuard(t *testing.T) {
	t.Setenv("REDLOCK_RESTART_GUARD", "no")
	mutexes := redsync.New(redsync.NewPool(nodes()[0]))
	defer mutexes.Close()
	if err := mutexes.NewMutex(t.Name()).TryLock(); !strings.Contains(fmt.Sprint(err), "REDLOCK_RESTART_GUARD") {
		t.Error(err)
	}
}

func TestADefaultTTLIsNoPlainNumber(t *testing.T) {
	for _, wrong := range []time.Duration{30, 0, -time.Second} {
		_, err := redlock.New(nodes(), redlock.WithDefaultTTL(wrong))
		is(t, err, redlock.ErrInvalid)
	}
}
