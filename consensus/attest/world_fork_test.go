package attest_test

import (
	"strconv"
	"strings"

	"github.com/bizra/bizra/consensus/attest"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/ledger"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/entry"
)

// createFork makes a second ledger of a region, with the same first entries.
func (w *world) createFork(z *testRegion, name string, at int64) {
	w.t.Helper()
	honest := z.servedLedger(w, "")
	m, err := fsm.Open(store.NewMemory(), fsm.Config{Region: z.name, Document: w.lookupDocument})
	w.mustSucceed(err)
	w.t.Cleanup(func() { _ = m.Close() })
	prefix := &ledgerSource{entries: honest.entries[:at]}
	for _, s := range honest.checkpoints {
		if s.Size <= at {
			prefix.checkpoints = append(prefix.checkpoints, s)
		}
	}

	_, err = replayInto(m, prefix, w.now+maxClockAheadMillis)
	w.mustSucceed(err)
	f := sourceOf(w, m)
	z.forks[name] = f
	if n := len(prefix.checkpoints); n > 0 {
		f.apply(w, w.fed.Certify(prefix.checkpoints[n-1]))
	}
}

func (w *world) growFork(z *testRegion, name string, entries int) {
	w.t.Helper()
	z.forks[name].apply(w, z.newProofsCommand(w, entries))
}

func (s *ledgerSource) apply(w *world, data []byte) fsm.Result {
	w.t.Helper()
	s.index++
	res, err := s.state.Apply([]fsm.Command{{Index: s.index, Term: 1, Data: data}})
	w.mustSucceed(err)
	return res[0]
}

// sealFork seals a fork. It also certifies the checkpoint, so that the limit on uncertified checkpoints is never
// reached.
func (w *world) sealFork(z *testRegion, name string) *entry.UnsignedCheckpoint {
	w.t.Helper()
	f := z.forks[name]
	s := f.apply(w, fsm.EncodeSeal()).Checkpoint
	if s == nil {
		w.t.Fatalf("fork %s of %s has nothing to seal", name, z.name)
	}
	f.apply(w, w.fed.Certify(s))
	return s
}

// root returns the root of a ledger's first entries, or zero if the ledger is shorter.
func (s *ledgerSource) root(w *world, size int64) (root [32]byte) {
	w.t.Helper()
	if size > int64(len(s.entries)) {
		return root
	}
	if s.state == nil {
		root, err := ledger.View{Reader: s.forgedStore}.Root(size)
		w.mustSucceed(err)
		return root
	}

	v, err := s.state.View()
	w.mustSucceed(err)
	root, err = v.Ledger().Root(size)
	w.mustSucceed(err)
	w.mustSucceed(v.Close())
	return root
}

// createForgedFork makes a fork that is correctly hashed and sealed, but that no honest region could have made. change
// forges its last entry.
func (w *world) createForgedFork(z *testRegion, name string, entries int64, change func(entry string) string) *entry.UnsignedCheckpoint {
	w.t.Helper()
	honest := z.servedLedger(w, "")
	st := store.NewMemory()
	log, err := ledger.Open(st)
	w.mustSucceed(err)
	txn := store.NewTxn(st)
	f := &ledgerSource{forgedStore: st}
	for _, s := range honest.checkpoints {
		if s.Size < entries {
			f.checkpoints = append(f.checkpoints, s)
		}
	}

	for i := range entries {
		data := honest.entries[i]
		if i == entries-1 {
			original := string(data)
			if data = []byte(change(original)); string(data) == original {
				w.t.Fatalf("nothing was changed in %s", original)
			}
		}
		f.entries = append(f.entries, data)
		_, err := log.Append(txn, data)
		w.mustSucceed(err)
	}

	w.mustSucceed(st.Commit(txn.Writes()))
	root, err := log.Root()
	w.mustSucceed(err)
	s := *honest.checkpoints[len(honest.checkpoints)-1]
	s.Number = int64(len(f.checkpoints))
	s.Size = entries
	s.Root = root
	s.State = [32]byte{1, 2, 3}
	f.checkpoints = append(f.checkpoints, &s)
	z.forks[name] = f
	return &s
}

// publishCheckpoint publishes a checkpoint that is signed with the region's key.
func (w *world) publishCheckpoint(z *testRegion, c *checkpoint.Checkpoint) {
	w.t.Helper()
	note, err := checkpoint.Sign(c, w.fed.LogKeys[z.name])
	w.mustSucceed(err)
	data := (&attest.Message{Kind: attest.KindCheckpoint, Document: w.fed.Document.Version, Payload: note}).Encode()
	w.logEvent("%s: publish %s: %s", z.name, attest.TopicCheckpoints, w.describe(data))
	w.publish(z.name, attest.Topic{Name: attest.TopicCheckpoints}, data)
}

// forgeResultCode changes the result code of an accepted entry.
func forgeResultCode(entry string) string {
	const accepted = `"code":0,`
	at := strings.LastIndex(entry, accepted)
	if at < 0 {
		return entry
	}
	return entry[:at] + `"code":7,` + entry[at+len(accepted):]
}

// forgeLogTime sets an entry's log time back by a minute.
func forgeLogTime(entry string) string {
	at := strings.LastIndex(entry, `"time":`) + len(`"time":`)
	end := at + strings.IndexByte(entry[at:], ',')
	millis, err := strconv.ParseInt(entry[at:end], 10, 64)
	if err != nil {
		return entry
	}
	return entry[:at] + strconv.FormatInt(millis-60_000, 10) + entry[end:]
}
