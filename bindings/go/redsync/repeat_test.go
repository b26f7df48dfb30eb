package redsync

import (
	"context"
	"errors"
	"fmt"
	"net"
	"testing"
	"time"
)

// stalled returns a locked mutex whose only server has just stopped answering for this time.
func stalled(t *testing.T, stall time.Duration, query string, options ...Option) *Mutex {
	t.Parallel()
	url, pause := pausableServer(t)
	rs := New(NewPool(url + query))
	t.Cleanup(func() { pause(0); rs.Close() })
	mutex := rs.NewMutex(name(t), append([]Option{WithExpiry(15 * time.Second)}, options...)...)
	if err := mutex.Lock(); err != nil {
		t.Fatal(err)
	}
	pause(stall)
	return mutex
}

func expectFailure(t *testing.T, call func() (bool, error), least, most time.Duration) error {
	t.Helper()
	begun := time.Now()
	ok, err := call()
	if took := time.Since(begun); ok || !errors.As(err, new(*RedisError)) || took < least || took > most {
		t.Errorf("%v after %v: %v", ok, took, err)
	}
	return err
}

func TestCallsOutlastAShortStall(t *testing.T) {
	for what, call := range map[string]func(*Mutex) (bool, error){"Extend": (*Mutex).Extend, "Valid": (*Mutex).Valid, "Unlock": (*Mutex).Unlock} {
		t.Run(what, func(t *testing.T) {
			if ok, err := call(stalled(t, 2500*time.Millisecond, "")); !ok {
				t.Error(err)
			}
		})
	}
}

func TestALastingStallEndsACallAfterFiveSeconds(t *testing.T) {
	err := expectFailure(t, stalled(t, time.Minute, "").Unlock, maxPatience, 8*time.Second)
	if errors.Is(err, context.DeadlineExceeded) {
		t.Error("the program has set no deadline:", err)
	}
}

func TestRefusedConnectionsEndACallSooner(t *testing.T) {
	t.Parallel()
	rs := New(missingServer(t))
	defer rs.Close()
	mutex := rs.NewMutex(name(t), WithValue("ours"))
	expectOutage(t, mutex.TryLock(), false)
	expectOutage(t, expectFailure(t, mutex.Extend, redialPatience, 4*time.Second), false)
}

// refusingServer returns a server that answers whatever it receives with this error code.
func refusingServer(t *testing.T, code string) Pool {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { listener.Close() })
	refuse := func(connection net.Conn) {
		defer connection.Close()
		for buffer := make([]byte, 4096); ; {
			if _, err := connection.Read(buffer); err != nil {
				return
			}
			fmt.Fprintf(connection, "-%s not now\r\n", code)
		}
	}
	go func() {
		for {
			connection, err := listener.Accept()
			if err != nil {
				return
			}
			go refuse(connection)
		}
	}()
	return NewPool("redis://" + listener.Addr().String())
}

func TestARefusalThatGoRedisRepeatsProlongsACall(t *testing.T) {
	for _, code := range []string{"LOADING", "CLUSTERDOWN", "TRYAGAIN"} {
		t.Run(code, func(t *testing.T) {
			t.Parallel()
			rs := New(refusingServer(t, code))
			defer rs.Close()
			expectFailure(t, rs.NewMutex(name(t), WithValue("ours")).Extend, redialPatience, 8*time.Second)
		})
	}
}

func TestTheEndOfTheLeaseEndsAnExtension(t *testing.T) {
	err := expectFailure(t, stalled(t, time.Minute, "", WithExpiry(3*time.Second)).Extend, 1500*time.Millisecond, 4500*time.Millisecond)
	if !errors.Is(err, ErrExtendFailed) {
		t.Error(err)
	}
}

func TestAContextEndsARepeatedCall(t *testing.T) {
	mutex := stalled(t, time.Minute, "")
	ctx, cancel := context.WithTimeout(context.Background(), 2500*time.Millisecond)
	defer cancel()
	err := expectFailure(t, func() (bool, error) { return mutex.UnlockContext(ctx) }, 2*time.Second, 4500*time.Millisecond)
	if !errors.Is(err, context.DeadlineExceeded) {
		t.Error(err)
	}
}

func TestATimeoutOfTheProgramEndsACall(t *testing.T) {
	for query, option := range map[string]Option{"?read_timeout=500ms": WithTries(32), "/0": WithTimeoutFactor(0.03)} {
		t.Run(query, func(t *testing.T) {
			expectOutage(t, expectFailure(t, stalled(t, time.Minute, query, option).Extend, 0, 3*time.Second), true)
		})
	}
}

func TestAMissingKeyDoesNotConfirmTheReleaseOfALockThatMayHaveExpired(t *testing.T) {
	mutex := stalled(t, 2500*time.Millisecond, "").rs.NewMutex(name(t), WithValue("expired"))
	expectOutage(t, expectFailure(t, mutex.Unlock, 0, 8*time.Second), true)
}

func TestARepeatedExtensionDoesNotUndoARelease(t *testing.T) {
	mutex := stalled(t, 1700*time.Millisecond, "", WithSetNXOnExtend())
	extended := make(chan struct{})
	go func() { mutex.Extend(); close(extended) }()
	time.Sleep(500 * time.Millisecond)
	if ok, err := mutex.Unlock(); !ok {
		t.Error(err)
	}
	<-extended
	if ok, err := mutex.Valid(); ok || err != nil {
		t.Error(ok, err)
	}
}
