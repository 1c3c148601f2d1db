package memnet

import (
	"errors"
	"io"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
)

func TestStream_RoundTripTakesTwoLatencies(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, h := testNetwork(t, 2, nil)
		h[1].SetStreamHandler(echo, handleEcho)
		start := time.Now()
		if err := h[0].Connect(t.Context(), peer.AddrInfo{ID: h[1].ID()}); err != nil {
			t.Fatal(err)
		}
		if took := time.Since(start); took != 2*latency {
			t.Errorf("connecting took %v, want one round trip of %v", took, 2*latency)
		}

		s := openStream(t, h[0], h[1])
		defer s.Close()

		start = time.Now()
		for _, part := range []string{"in ", "order"} {
			if _, err := s.Write([]byte(part)); err != nil {
				t.Fatal(err)
			}
		}

		got := make([]byte, len("in order"))
		if _, err := io.ReadFull(s, got); err != nil || string(got) != "in order" {
			t.Fatalf("read %q, %v", got, err)
		}
		if took := time.Since(start); took != 2*latency {
			t.Errorf("the echo took %v, want %v", took, 2*latency)
		}
		if err := s.CloseWrite(); err != nil {
			t.Fatal(err)
		}
		if n, err := s.Read(got); n != 0 || !errors.Is(err, io.EOF) {
			t.Errorf("after the end: %d bytes, %v", n, err)
		}
		if l := h[0].Peerstore().LatencyEWMA(h[1].ID()); l != 2*latency {
			t.Errorf("the peerstore holds a latency of %v", l)
		}
	})
}

func TestStream_ResetArrivesAfterOneLatency(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, h := testNetwork(t, 2, nil)
		ended := make(chan time.Time, 1)
		h[1].SetStreamHandler(echo, func(s network.Stream) {
			_, err := s.Read(make([]byte, 1))
			if !errors.Is(err, network.ErrReset) {
				t.Errorf("read gave %v, want a reset", err)
			}
			ended <- time.Now()
		})

		s := openStream(t, h[0], h[1])
		advanceClock(time.Second)
		at := time.Now()
		if err := s.Reset(); err != nil {
			t.Fatal(err)
		}
		if _, err := s.Write([]byte("x")); err == nil {
			t.Error("a stream that was reset takes more")
		}
		if late := (<-ended).Sub(at); late != latency {
			t.Errorf("the other end heard after %v, want %v", late, latency)
		}
		if n := len(h[0].Network().Conns()[0].GetStreams()) + len(h[1].Network().Conns()[0].GetStreams()); n != 1 {
			t.Errorf("%d streams are left, want the one that the handler did not close", n)
		}
	})
}

func TestStream_EnforcesDeadlines(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, h := testNetwork(t, 2, func(c *Config) { c.WindowBytes = 8 })
		h[1].SetStreamHandler(echo, func(s network.Stream) {}) // never reads
		s := openStream(t, h[0], h[1])
		defer s.Reset()

		start := time.Now()
		time.AfterFunc(time.Second, func() { _ = s.SetReadDeadline(start.Add(2 * time.Second)) }) // while the read waits
		if _, err := s.Read(make([]byte, 1)); !errors.Is(err, os.ErrDeadlineExceeded) || time.Since(start) != 2*time.Second {
			t.Errorf("read gave %v after %v", err, time.Since(start))
		}
		if _, err := s.Write(make([]byte, 8)); err != nil {
			t.Fatalf("a window of 8 bytes does not take 8: %v", err)
		}

		start = time.Now()
		_ = s.SetWriteDeadline(start.Add(time.Minute))
		if _, err := s.Write(make([]byte, 1)); !errors.Is(err, os.ErrDeadlineExceeded) || time.Since(start) != time.Minute {
			t.Errorf("write into a full window gave %v after %v", err, time.Since(start))
		}
	})
}

// TestStream_DeadlineDoesNotDelayData: a reader with a deadline gets data, and the end of the stream, as soon as
// they arrive.
func TestStream_DeadlineDoesNotDelayData(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, h := testNetwork(t, 2, nil)
		h[1].SetStreamHandler(echo, func(s network.Stream) {
			advanceClock(time.Second)
			_, _ = s.Write([]byte{1})
			advanceClock(time.Second)
			_ = s.Close()
		})

		s := openStream(t, h[0], h[1])
		defer s.Reset()

		start := time.Now()
		_ = s.SetReadDeadline(start.Add(time.Hour))
		n, err := s.Read(make([]byte, 1))
		if n != 1 || err != nil || time.Since(start) > 2*time.Second {
			t.Errorf("read %d bytes after %v: %v", n, time.Since(start), err)
		}
		if _, err := s.Read(make([]byte, 1)); !errors.Is(err, io.EOF) || time.Since(start) > 3*time.Second {
			t.Errorf("the end came after %v: %v", time.Since(start), err)
		}
	})
}

func TestStream_WriteBlocksOnFullWindow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, h := testNetwork(t, 2, func(c *Config) { c.WindowBytes = 8 })
		h[1].SetStreamHandler(echo, func(s network.Stream) {
			<-time.After(time.Minute)
			_, _ = io.Copy(io.Discard, s)
		})
		s := openStream(t, h[0], h[1])
		defer s.Reset()

		start := time.Now()
		for range 3 {
			if _, err := s.Write(make([]byte, 8)); err != nil {
				t.Fatal(err)
			}
		}

		if took := time.Since(start); took < time.Minute {
			t.Errorf("three windows were written in %v to one who does not read", took)
		}
	})
}
