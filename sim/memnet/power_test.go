package memnet

import (
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/test/kit/check"
)

func TestPowerOff_DeliversPacketsInFlightAndThenNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, h := testNetwork(t, 2, nil)
		var received []byte
		var endedAt time.Time
		h[1].SetStreamHandler(echo, func(s network.Stream) {
			received, _ = io.ReadAll(s)
			endedAt = time.Now()
		})

		s := openStream(t, h[0], h[1])
		check.Must(s.Write([]byte("last words")))
		check.NoError(t, h[0].PowerOff())
		_ = s.Close() // the program is still ending
		began := time.Now()

		advanceClock(2 * idleTimeout)
		if string(received) != "last words" || endedAt.Sub(began) != idleTimeout {
			t.Errorf("the peer read %q until %v after the power loss, want the last words and %v of silence",
				received, endedAt.Sub(began), idleTimeout)
		}
	})
}

func TestPowerOff_StallsStreamsAndDialsUntilRestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, h := testNetwork(t, 3, nil)
		off := peer.AddrInfo{ID: h[0].ID()}
		check.NoError(t, h[1].Connect(t.Context(), off))
		check.NoError(t, h[0].PowerOff())
		s := openStream(t, h[1], h[0])

		began := time.Now()
		if err := h[2].Connect(t.Context(), off); err == nil || time.Since(began) < dialTimeout {
			t.Errorf("a dial returned %v after %v, want a timeout", err, time.Since(began))
		}
		if _, err := s.Write([]byte("anybody?")); err != nil {
			t.Errorf("a write failed with %v, want no sign of the power loss", err)
		}

		restarted := check.Must(n.NewHost(testKey(t, 0)))
		defer restarted.Close()
		if _, err := s.Write([]byte("anybody?")); err == nil {
			t.Error("the restart has not reset the old connection")
		}
		check.NoError(t, h[2].Connect(t.Context(), off))
	})
}
