package follow

import (
	"errors"
	"io"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/metricstest"
)

func TestServer_PushesImmediatelyAndSendsHeartbeats(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := newOrigin(t, openFed(), "a").grow(3)
		s, done := openTestStream(o.server(), 0, 0)
		if f := mustReadFrame(t, s, frameEntries); len(f.Entries) != 4 {
			t.Fatalf("%d entries", len(f.Entries))
		}
		if f := mustReadFrame(t, s, frameHeartbeat); f.Size != 4 {
			t.Fatalf("a heartbeat with size %d", f.Size)
		}

		began := time.Now()
		for range 3 {
			mustReadFrame(t, s, frameHeartbeat)
		}

		if d := time.Since(began); d != 15*time.Second {
			t.Fatalf("three heartbeats took %v", d)
		}

		synctest.Wait()
		began = time.Now()
		o.grow(1)
		mustReadFrame(t, s, frameEntries)
		o.seal()
		mustReadFrame(t, s, frameCheckpoint)
		if d := time.Since(began); d != 0 {
			t.Fatalf("an entry and a seal were pushed after %v, that is not at once", d)
		}

		mustReadFrame(t, s, frameHeartbeat)
		if d := time.Since(began); d != 5*time.Second {
			t.Fatalf("the heartbeat after them came after %v", d)
		}

		_ = s.Reset()
		if err := <-done; !errors.Is(err, errDisconnected) {
			t.Fatalf("the stream of a follower that left ended with %v", err)
		}
		if d := time.Since(began); d != 5*time.Second {
			t.Fatalf("that the follower disconnected was seen after %v", d)
		}
	})
}

func TestServer_EndsStreamAtEntryLimit(t *testing.T) {
	o := newOrigin(t, openFed(), "a").grow(9).seal().grow(5)
	for _, c := range []struct{ max, entries, checkpoints int64 }{{4, 4, 0}, {10, 10, 1}, {12, 12, 1}, {500, 15, 1}} {
		s, done := openTestStream(o.server(), 0, c.max)
		var entries, checkpoints int64
		for {
			f, err := readFrame(s)
			if errors.Is(err, io.EOF) {
				break
			}
			if err != nil {
				t.Fatal(err)
			}

			entries += int64(len(f.Entries))
			if f.Kind == frameCheckpoint {
				checkpoints++
			}
		}

		if err := <-done; err != nil || entries != c.entries || checkpoints != c.checkpoints {
			t.Fatalf("at most %d: got %d entries and %d seals, %v", c.max, entries, checkpoints, err)
		}
	}
}

func TestServer_RefusesInvalidRequests(t *testing.T) {
	o := newOrigin(t, openFed(), "a").grow(3)
	body := func(b requestBody) []byte {
		out, err := p2p.Marshal(&b)
		if err != nil {
			t.Fatal(err)
		}
		return out
	}

	good := body(requestBody{Region: "a"})
	for _, c := range []struct {
		name   string
		req    request
		code   string
		detail string
	}{
		{
			"unknown version",
			request{2, []byte{0xa1, 0x18, 0x63, 0x01}},
			refusedVersion,
			"supports request version 1, not 2",
		},
		{"other region", request{1, body(requestBody{Region: "b"})}, refusedRegion, `region "a", not of "b"`},
		{"negative", request{1, body(requestBody{Region: "a", From: -1})}, refusedMalformed, "not a valid index"},
		{
			"seals before the entries",
			request{1, body(requestBody{Region: "a", From: 3, CheckpointsFrom: 2})},
			refusedMalformed, "checkpoints of at least 2",
		},
		{
			"huge seals",
			request{1, body(requestBody{Region: "a", CheckpointsFrom: 1 << 60})},
			refusedMalformed,
			"not a valid index",
		},
		{
			"beyond",
			request{1, body(requestBody{Region: "a", From: 5, CheckpointsFrom: 5})},
			refusedBeyond,
			"has 4 entries and 0 checkpoints",
		},
		{
			"an invalid digest",
			request{1, body(requestBody{Region: "a", DocumentDigest: make([]byte, 31)})},
			refusedMalformed,
			"digest length 31",
		},
		{"no region", request{1, body(requestBody{})}, refusedMalformed, "region name must be"},
		{
			"long region",
			request{1, body(requestBody{Region: strings.Repeat("a", 64)})},
			refusedMalformed,
			"region name must be",
		},
		{"not the body", request{1, []byte{0x01}}, refusedMalformed, "body"},
	} {
		t.Run(c.name, func(t *testing.T) {
			s, done := openTestStream(o.server(), 0, -1)
			if err := p2p.WriteMessage(s, requestBytesMax, &c.req); err != nil {
				t.Fatal(err)
			}

			f := mustReadFrame(t, s, frameRefusal)
			if f.Code != c.code || !strings.Contains(f.Detail, c.detail) {
				t.Fatalf("refused with %q: %q", f.Code, f.Detail)
			}
			if c.code == refusedBeyond && f.Size != 4 {
				t.Fatalf("the refusal says size %d", f.Size)
			}
			if _, err := readFrame(s); !errors.Is(err, io.EOF) {
				t.Fatalf("after the refusal: %v", err)
			}
			if err := <-done; err != nil {
				t.Fatal(err)
			}
		})
	}

	s, done := openTestStream(o.server(), 0, -1)
	if err := p2p.WriteMessage(s, requestBytesMax, &request{1, good}); err != nil {
		t.Fatal(err)
	}

	mustReadFrame(t, s, frameEntries)
	_ = s.Reset()
	<-done
}

func TestServer_DisconnectsAbusiveFollower(t *testing.T) {
	for _, c := range []struct {
		name  string
		abuse func(t *testing.T, s *pipe)
		want  error
		after time.Duration
	}{
		{"reads nothing", func(t *testing.T, s *pipe) {
			_ = writeRequest(s, &requestBody{Region: "a"})
		}, errSlowReader, 10 * time.Second},
		{"reads slowly", func(t *testing.T, s *pipe) { // one byte a second is too slow
			_ = writeRequest(s, &requestBody{Region: "a"})
			for {
				if _, err := s.Read(make([]byte, 1)); err != nil {
					return
				}
				<-time.After(time.Second)
			}
		}, errSlowReader, 10 * time.Second},
		{"asks nothing", func(*testing.T, *pipe) {}, errSlowRequest, 5 * time.Second},
		{"asks slowly", func(t *testing.T, s *pipe) {
			for _, b := range []byte{0, 0, 0, 90, 1, 0xa2} {
				_, _ = s.Write([]byte{b})
				<-time.After(2 * time.Second)
			}
		}, errSlowRequest, 5 * time.Second},
		{"asks too much", func(t *testing.T, s *pipe) {
			_, _ = s.Write([]byte{0, 0, 4, 1})
		}, p2p.ErrFrameTooLong, 0},
		{"asks nonsense", func(t *testing.T, s *pipe) {
			_, _ = s.Write([]byte{0, 0, 0, 3, 1, 0xff, 0xff})
		}, p2p.ErrFrameMalformed, 0},
		{"keeps talking", func(t *testing.T, s *pipe) {
			_ = writeRequest(s, &requestBody{Region: "a"})
			_, _ = s.Write([]byte{1})
		}, errExtraData, 0},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				srv := newOrigin(t, openFed(), "a").grow(100).server()
				s, done := openTestStream(srv, 0, -1)
				began := time.Now()
				ended := make(chan struct{})
				go func() {
					defer close(ended)
					c.abuse(t, s)
				}()
				if err := <-done; !errors.Is(err, c.want) {
					t.Fatalf("got %v, want %v", err, c.want)
				}
				if d := time.Since(began); d != c.after {
					t.Fatalf("cut off after %v, want %v", d, c.after)
				}

				_ = s.Reset()
				<-ended
				reason := map[error]string{errSlowReader: "slow"}[c.want]
				if reason == "" {
					reason = refusedMalformed
				}
				if n := metricstest.Count(t, srv.metrics.ended.WithLabelValues(reason)); n != 1 {
					t.Fatalf("%v streams were counted as %s", n, reason)
				}
			})
		})
	}
}

func TestServer_ContinuesAfterStateIsReplaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := newOrigin(t, openFed(), "a").grow(3)
		cfg := o.serverConfig()
		ahead := newOrigin(t, openFed(), "a").grow(3).grow(2)
		behind := newOrigin(t, openFed(), "a")
		view := o.machine.View
		cfg.Read = readFunc(func() (*fsm.View, error) { return view() })
		srv := newServer(cfg)
		s, done := openTestStream(srv, 0, 0)
		mustReadFrame(t, s, frameEntries)
		mustReadFrame(t, s, frameHeartbeat)
		synctest.Wait()
		view = ahead.machine.View
		o.feed.Advance(6, false)
		if f := mustReadFrame(t, s, frameEntries); f.First != 4 || len(f.Entries) != 2 || o.feed.Size() != 6 {
			t.Fatalf("%d entries from %d", len(f.Entries), f.First)
		}

		synctest.Wait()
		view = behind.machine.View // a restored backup
		o.feed.Advance(1, true)
		if f := mustReadFrame(t, s, frameRefusal); f.Code != refusedBeyond || f.Size != 1 {
			t.Fatalf("refused with %q and size %d", f.Code, f.Size)
		}
		if err := <-done; err != nil {
			t.Fatal(err)
		}
	})
}

// Another region's voters can request the whole ledger again and again, on four streams each.
func TestServer_BuildsOneFrameAtATimeForOtherRegion(t *testing.T) {
	useOneCore(t)
	synctest.Test(t, func(t *testing.T) {
		o := newOriginNow(t, openFed()).grow(20)
		cfg := o.serverConfig()
		cfg.Access = p2p.NewAccess(p2p.AccessConfig{Region: o.region, Logger: discardLogger()})
		check.NoError(t, cfg.Access.SetDocument(o.fed.Document))

		var work costlyFederation
		read := cfg.Read
		cfg.Read = func(fn func(*fsm.View) error) error {
			work.spend(20 * time.Millisecond)
			return read(fn)
		}
		srv := newServer(cfg)

		var streams sync.WaitGroup
		for _, voter := range cfg.Access.ForeignVoters("b") {
			for _, req := range []*requestBody{
				{Region: "a", EntriesMax: 5},
				{Region: "a", Batches: &fsm.BatchRequest{Size: o.machine.Size()}},
			} {
				client, server := newPipe()
				streams.Go(func() {
					defer func() { _ = server.Reset() }()
					_ = srv.handleStream(t.Context(), voter, server)
				})
				check.NoError(t, writeRequest(client, req))
				streams.Go(func() { _, _ = io.Copy(io.Discard, client) })
			}
		}
		streams.Wait()

		if built, most := work.steps.Load(), work.workingMax.Load(); built < 6 || most != 1 {
			t.Errorf("%d frames were built, up to %d at a time; want at least 6, one at a time", built, most)
		}
	})
}
