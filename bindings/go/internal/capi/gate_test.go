//go:build cgo && (linux || darwin) && !redlock_wasm

package capi

import (
	"os"
	"testing"
	"time"
)

// Otherwise a result that arrived while the gate was shut would stay unread until the next one arrives.
func TestAnOpenedGateTellsOfWhatArrivesAndOfWhatIsReadableAlready(t *testing.T) {
	for _, create := range []func(int) (Gate, error){newGate, newPlainGate} {
		reader, writer, err := os.Pipe()
		if err != nil {
			t.Fatal(err)
		}
		defer reader.Close()
		defer writer.Close()
		gate, err := create(int(reader.Fd()))
		if err != nil {
			t.Fatal(err)
		}
		defer gate.Free()
		defer time.AfterFunc(10*time.Second, gate.Free).Stop()
		begun, turns := time.Now(), 0
		time.AfterFunc(50*time.Millisecond, func() { writer.WriteString("something") })
		gate.Run(func() bool {
			turns++
			gate.Shut()
			return turns == 5 || !gate.Open()
		})
		if turns != 5 || time.Since(begun) < 50*time.Millisecond {
			t.Fatal(turns, time.Since(begun))
		}
	}
}
