package follow

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/test/kit/metricstest"
)

// forgery is one way in which a peer tampers with a stream, and the reason for which the follower must leave it. tamper
// is called for each frame, and reports whether to forward it, and whether it has tampered with it.
type forgery struct {
	name   string
	reason string
	tamper func(t *testing.T, o *origin, f *frame, out io.Writer) (forward, told bool)
}

// tamperEntries returns a tamper function that passes each entries frame to change.
func tamperEntries(change func(f *frame)) func(*testing.T, *origin, *frame, io.Writer) (bool, bool) {
	return func(_ *testing.T, _ *origin, f *frame, _ io.Writer) (bool, bool) {
		if f.Kind != frameEntries {
			return true, false
		}
		change(f)
		return true, true
	}
}

// tamperCheckpoint returns a tamper function that passes each checkpoint frame to change.
func tamperCheckpoint(change func(f *frame)) func(*testing.T, *origin, *frame, io.Writer) (bool, bool) {
	return func(_ *testing.T, _ *origin, f *frame, _ io.Writer) (bool, bool) {
		if f.Kind != frameCheckpoint {
			return true, false
		}
		change(f)
		return true, true
	}
}

// sendRawBytes returns a tamper function that sends b instead of each frame.
func sendRawBytes(b []byte) func(*testing.T, *origin, *frame, io.Writer) (bool, bool) {
	return func(_ *testing.T, _ *origin, _ *frame, out io.Writer) (bool, bool) {
		_, _ = out.Write(b)
		return false, true
	}
}

// forgeEntry returns a tamper function that replaces a substring in the entry at index.
func forgeEntry(index int64, text, instead string) func(*testing.T, *origin, *frame, io.Writer) (bool, bool) {
	return func(t *testing.T, _ *origin, f *frame, _ io.Writer) (bool, bool) {
		return true, replaceInEntry(t, f, index, text, instead)
	}
}

func streamForgeries() []forgery {
	return []forgery{
		{"another outcome than that of the gates", reasonEntry, forgeEntry(40, `"code":0`, `"code":6`)},
		{"another head", reasonEntry, forgeEntry(40, `"head":"`, `"head":"0`)},
		{"another envelope", reasonEntry, forgeEntry(40, `"session":"s40"`, `"session":"x40"`)},
		{"another log time", reasonEntry, forgeEntry(40, `"time":1772452800010`, `"time":1772452799999`)},
		{"another index", reasonEntry, forgeEntry(40, `"index":40`, `"index":41`)},
		{"another region in the entry", reasonEntry, forgeEntry(40, `"region":"a","time"`, `"region":"b","time"`)},
		{"another bootstrap document", reasonEntry, forgeEntry(0, `"document_digest":"`, `"document_digest":"0`)},
		{"an unknown state version", reasonEntry, forgeEntry(0, `"state_version":`, `"state_version":9`)},
		{"an entry of a later program", reasonEntry, forgeEntry(40, `"v":1}`, `"v":2}`)},
		{"white space in an entry", reasonEntry, forgeEntry(40, `"v":1}`, `"v":1 }`)},
		{"no JSON", reasonEntry, tamperEntries(func(f *frame) { f.Entries[len(f.Entries)-1] = []byte("\x00\xff") })},
		{"a gap in a frame", reasonEntry, tamperEntries(func(f *frame) { f.Entries = slices.Delete(f.Entries, 5, 6) })},
		{"a gap between frames", reasonOrder, tamperEntries(func(f *frame) {
			f.First++
			f.Entries = f.Entries[1:]
		})},
		{
			"two entries in the wrong order", reasonEntry,
			tamperEntries(func(f *frame) { f.Entries[7], f.Entries[8] = f.Entries[8], f.Entries[7] }),
		},
		{"an entry twice", reasonEntry, tamperEntries(func(f *frame) { f.Entries[8] = f.Entries[7] })},
		{"an empty entry", reasonMalformed, tamperEntries(func(f *frame) { f.Entries[3] = nil })},
		{"an entry of too many bytes", reasonMalformed, tamperEntries(func(f *frame) { f.Entries[3] = make([]byte, 65536) })},
		{"a frame without entries", reasonMalformed, tamperEntries(func(f *frame) { f.Entries = nil })},
		{"a frame of too many entries", reasonMalformed, tamperEntries(func(f *frame) {
			f.Size, f.Entries = 1<<20, slices.Repeat([][]byte{{'x'}}, FrameEntriesMax+1)
		})},
		{"more entries than it says it has", reasonMalformed, tamperEntries(func(f *frame) { f.Size = f.First })},
		{"an unknown kind of frame", reasonMalformed, tamperEntries(func(f *frame) { f.Kind = 9 })},
		{"entries in a heartbeat", reasonMalformed, tamperEntries(func(f *frame) { f.Kind = frameHeartbeat })},
		{"no entries, although it claims to have some", reasonOrder, tamperEntries(func(f *frame) {
			f.Kind = frameHeartbeat
			f.First = 0
			f.Entries = nil
		})},
		{"a frame that is too long", reasonMalformed, sendRawBytes([]byte{0, 0x10, 0, 1, 1})},
		{"the largest possible length", reasonMalformed, sendRawBytes([]byte{0xff, 0xff, 0xff, 0xff, 1})},
		{"an empty frame", reasonMalformed, sendRawBytes([]byte{0, 0, 0, 0})},
		{"another frame version", reasonMalformed, sendRawBytes(withLengthPrefix(2, 0xa0))},
		{"garbage", reasonMalformed, sendRawBytes(withLengthPrefix(1, 0xff, 0x13, 0x37))},
		{"a map without end", reasonMalformed, sendRawBytes(withLengthPrefix(1, 0xbf, 0x01, 0x01, 0xff))},
		{"an array of a billion", reasonMalformed, sendRawBytes(withLengthPrefix(1, 0xa1, 0x07, 0x9a, 0x3b, 0x9a, 0xca, 0x00))},
		{"a seal of another state", reasonEntry, tamperCheckpoint(func(f *frame) { f.Checkpoint.State[5] ^= 1 })},
		{"a seal of another root", reasonEntry, tamperCheckpoint(func(f *frame) { f.Checkpoint.Root[5] ^= 1 })},
		{"a seal of another origin", reasonEntry, tamperCheckpoint(func(f *frame) { f.Checkpoint.OriginLine = "test/b" })},
		{"a seal of another time", reasonEntry, tamperCheckpoint(func(f *frame) { f.Checkpoint.TimeMillis++ })},
		{"a seal with a short hash", reasonMalformed, tamperCheckpoint(func(f *frame) { f.Checkpoint.State = f.Checkpoint.State[:31] })},
		{"a seal of another size", reasonOrder, tamperCheckpoint(func(f *frame) { f.Checkpoint.Size-- })},
		{"entries of another region", reasonEntry, func(t *testing.T, o *origin, f *frame, _ io.Writer) (bool, bool) {
			if f.Kind != frameEntries {
				return true, false
			}
			f.Entries = newOrigin(t, o.fed, "b").grow(20).entries()
			return true, true
		}},
		{
			"a seal twice under two numbers", reasonOrder,
			func(_ *testing.T, _ *origin, f *frame, out io.Writer) (bool, bool) {
				if f.Kind != frameCheckpoint {
					return true, false
				}
				_ = p2p.WriteMessage(out, FrameBytesMax, f)
				f.Checkpoint.Number++
				f.CheckpointCount++
				return true, true
			},
		},
		{"a seal before its place", reasonOrder, func(_ *testing.T, _ *origin, f *frame, out io.Writer) (bool, bool) {
			if f.Kind != frameEntries {
				return true, false
			}

			unsigned := &wireCheckpoint{
				OriginLine:     "test/a",
				Size:           61,
				Root:           make([]byte, 32),
				State:          make([]byte, 32),
				DocumentDigest: make([]byte, 32),
			}

			_ = p2p.WriteMessage(out, FrameBytesMax, &frame{
				Kind:            frameCheckpoint,
				Size:            f.Size,
				CheckpointCount: f.CheckpointCount,
				TimeMillis:      f.TimeMillis,
				Checkpoint:      unsigned,
			})

			return true, true
		}},
	}
}

func TestFollower_RejectsForgedFrames(t *testing.T) {
	for _, c := range streamForgeries() {
		t.Run(c.name, func(t *testing.T) {
			runInMesh(t, func(t *testing.T, n *mesh) {
				fed := openFed()
				o := newOrigin(t, fed, "a").grow(60).seal().grow(10)
				tampered := 0
				n.add("liar", relay(handlerFor(o.server()), func(f *frame, out io.Writer) bool {
					forward, lied := c.tamper(t, o, f, out)
					if lied {
						tampered++
					}
					return forward
				}))

				n.add("honest", nil) // unreachable at first
				r := startFollower(t, fed, n)
				advanceClock(time.Second)
				if tampered == 0 {
					t.Fatal("no lie was told")
				}

				wantPrefix(t, o, r.replica)
				if r.replica.Size() == o.machine.Size() && c.reason != reasonOrder {
					t.Fatal("all was taken from the liar: the lie changed nothing")
				}
				if got := metricstest.Count(t, r.follower.metrics.peersLeft.WithLabelValues(c.reason)); got != 1 {
					t.Fatalf("the liar was left %v times for %q; refused: %s", got, c.reason, r.follower.Status().Refused)
				}
				if r.follower.Status().Refused == "" || strings.Contains(r.follower.Status().Refused, "no route") {
					t.Fatalf("the status does not say what was refused: %+v", r.follower.Status())
				}
				if r.follower.Status().Diverged != "" {
					t.Fatal("one liar of two peers made the replica doubt itself")
				}

				n.add("honest", handlerFor(o.server()))
				advanceClock(time.Minute)
				wantSameLedger(t, o, r.replica)
				o.grow(2).seal()
				synctest.Wait()
				wantSameLedger(t, o, r.replica)
				if n.streamsOpened("liar") != 1 || r.follower.Status().Peer != "honest" || r.follower.Status().Refused != "" {
					t.Fatalf("the liar was asked %d times; now followed: %+v", n.streamsOpened("liar"), r.follower.Status())
				}
				_ = r.stop()
			})
		})
	}
}

// TestFollower_AvoidsByzantinePeerForMinutes has no other peer to ask.
func TestFollower_AvoidsByzantinePeerForMinutes(t *testing.T) {
	runInMesh(t, func(t *testing.T, n *mesh) {
		fed := openFed()
		o := newOrigin(t, fed, "a").grow(10)
		garbage := sendRawBytes(withLengthPrefix(1, 0xff))
		n.add("liar", relay(handlerFor(o.server()), func(f *frame, out io.Writer) bool {
			forward, _ := garbage(t, o, f, out)
			return forward
		}))
		n.add("gone", nil)
		r := startFollower(t, fed, n)
		advanceClock(2 * time.Minute)
		if n.streamsOpened("liar") != 1 {
			t.Fatalf("asked %d times within two minutes", n.streamsOpened("liar"))
		}

		advanceClock(time.Hour)
		if got := n.streamsOpened("liar"); got < 12 || got > 26 {
			t.Fatalf("asked %d times within an hour", got)
		}
		_ = r.stop()
	})
}

// TestFollower_RejectsOversizedFrameBeforeReading lets a peer announce a frame that is too long, and then send as much
// as it can.
func TestFollower_RejectsOversizedFrameBeforeReading(t *testing.T) {
	runInMesh(t, func(t *testing.T, n *mesh) {
		fed := openFed()
		sent := 0
		n.add("liar", func(_ context.Context, s Stream) error {
			if _, err := readRequest(s); err != nil {
				return err
			}

			b := binary.BigEndian.AppendUint32(nil, 1<<31)
			for {
				k, err := s.Write(b)
				sent += k
				if err != nil {
					return err
				}
				b = make([]byte, 1<<16)
			}
		})

		n.add("gone", nil)
		r := startFollower(t, fed, n)
		advanceClock(time.Second)
		if metricstest.Count(t, r.follower.metrics.peersLeft.WithLabelValues(reasonMalformed)) != 1 || sent == 0 || sent > 1<<17 {
			t.Fatalf("left after %d bytes: %+v", sent, r.follower.Status())
		}
		_ = r.stop()
	})
}

func TestFollower_VerifiesSignaturesUnlessFromVoter(t *testing.T) {
	for _, verify := range []bool{true, false} {
		t.Run(fmt.Sprint(verify), func(t *testing.T) {
			runInMesh(t, func(t *testing.T, n *mesh) {
				fed := openFed()
				o := newOrigin(t, fed, "a").grow(50)
				honest := len(o.entries())

				// The leader of this region accepts a proof with an invalid signature.
				forged := o.nextProof().Canonical()
				at := strings.Index(string(forged), `"value":"`) + len(`"value":"`)
				copy(forged[at:], strings.Repeat("0", 64))
				o.now += 10
				if rec := o.apply(fsm.EncodeProofs(o.now, [][]byte{forged})).Receipts[0]; !rec.HasEntry {
					t.Fatalf("the forged proof made no entry: %+v", rec)
				}

				o.grow(5).seal()
				n.add("v1", handlerFor(o.server()))
				n.add("v2", nil)
				r := startFollower(t, fed, n, func(c *Config) {
					if verify {
						c.Voters = func() []peer.ID { return []peer.ID{"v2"} }
					}
				})

				synctest.Wait()
				if !verify {
					wantSameLedger(t, o, r.replica)
					_ = r.stop()
					return
				}

				if int(r.replica.Size()) != honest || !strings.Contains(r.follower.Status().Refused, errSignature.Error()) {
					t.Fatalf("%d entries were taken, %d are honest: %s",
						r.replica.Size(), honest, r.follower.Status().LastError)
				}

				wantPrefix(t, o, r.replica)
				_ = r.stop()
			})
		})
	}
}

func TestFollower_DoesNotBlamePeerForDiskFailure(t *testing.T) {
	runInMesh(t, func(t *testing.T, n *mesh) {
		fed := openFed()
		o := newOrigin(t, fed, "a").grow(50)
		st := &brokenStore{Store: store.NewMemory()}
		m, err := fsm.Open(st, fsm.Config{Region: "a", Document: documentLookup(fed.Document)})
		if err != nil {
			t.Fatal(err)
		}

		n.add("v1", handlerFor(o.server()))
		r := startFollowerWith(t, m, n)
		synctest.Wait()
		wantSameLedger(t, o, m)
		st.broken = true
		o.grow(1)
		if err := <-r.done; !errors.Is(err, ErrReplica) || !errors.Is(err, errDisk) || errors.Is(err, ErrDiverged) {
			t.Fatalf("stopped with %v", err)
		}
		if r.follower.Status().Diverged != "" {
			t.Fatal("a full disk was called a divergence")
		}
		if got := metricstest.Count(t, r.follower.metrics.peersLeft.WithLabelValues(reasonEntry)); got != 0 {
			t.Fatal("the peer was blamed")
		}
	})
}

// TestFollower_ContinuesWithFewerCheckpoints checks that a read replica that was restored from a backup, and so has only some
// of the region's checkpoints, can follow.
func TestFollower_ContinuesWithFewerCheckpoints(t *testing.T) {
	fed := openFed()
	runInMesh(t, func(t *testing.T, n *mesh) {
		o := newOrigin(t, fed, "a").grow(50).seal().grow(10).seal().grow(5)
		m := newEmptyReplica(t, fed, "a")
		if err := m.ApplyEntries(o.entries()); err != nil {
			t.Fatal(err)
		}

		n.add("v1", handlerFor(o.server()))
		r := startFollowerWith(t, m, n)
		advanceClock(time.Second)
		o.grow(3).seal().grow(2)
		advanceClock(time.Minute)
		if s := r.follower.Status(); s.Size != o.machine.Size() || s.Checkpoints != 1 || s.Refused != "" || !s.Following {
			t.Errorf("%+v, want %d entries and 1 seal", s, o.machine.Size())
		}
		r.cancel()
	})
}

// TestFollower_LeavesPeerWithEmptyLedger checks that read replicas without a ledger, which started while their voters
// were busy, do not keep following each other.
func TestFollower_LeavesPeerWithEmptyLedger(t *testing.T) {
	runInMesh(t, func(t *testing.T, n *mesh) {
		fed := openFed()
		o := newOrigin(t, fed, "a").grow(3)
		began := time.Now()
		cfg := o.serverConfig()
		cfg.Read, cfg.Feed, cfg.Age = readFunc(newEmptyReplica(t, fed, "a").View), NewFeed(0), func() time.Duration { return time.Since(began) }
		srv := newServer(cfg)
		n.add("voter", nil)
		n.add("replica", handlerFor(srv))
		r := startFollower(t, fed, n)
		advanceClock(100 * time.Millisecond)
		if s := r.follower.Status(); s.Peer != "replica" || s.Size != 0 {
			t.Fatalf("it does not follow the read replica: %+v", s)
		}

		n.add("voter", handlerFor(o.server()))
		advanceClock(emptyPeerAgeMax + emptyPeerAgeMax/2) // and half as long again, for a heartbeat
		wantSameLedger(t, o, r.replica)
	})
}
