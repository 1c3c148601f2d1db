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

// fork makes a second ledger of a region, with the same first entries.
func (w *world) fork(z *zone, name string, at int64) {
	w.t.Helper()
	honest := z.serves(w, "")
	m, err := fsm.Open(store.NewMemory(), fsm.Config{Region: z.name, Document: w.document})
	w.check(err)
	w.t.Cleanup(func() { _ = m.Close() })
	prefix := &ledgerSource{entries: honest.entries[:at]}
	for _, s := range honest.seals {
		if s.Size <= at {
			prefix.seals = append(prefix.seals, s)
		}
	}

	_, err = take(m, prefix, w.now+aheadMillis)
	w.check(err)
	f := sourceOf(w, m)
	z.forks[name] = f
	if n := len(prefix.seals); n > 0 {
		f.apply(w, w.fed.Certify(prefix.seals[n-1]))
	}
}

func (w *world) growFork(z *zone, name string, entries int) {
	w.t.Helper()
	z.forks[name].apply(w, z.proofs(w, entries))
}

func (s *ledgerSource) apply(w *world, data []byte) fsm.Result {
	w.t.Helper()
	s.index++
	res, err := s.m.Apply([]fsm.Command{{Index: s.index, Term: 1, Data: data}})
	w.check(err)
	return res[0]
}

// sealFork seals a fork, and makes room for the next seal.
func (w *world) sealFork(z *zone, name string) *entry.Seal {
	w.t.Helper()
	f := z.forks[name]
	s := f.apply(w, fsm.EncodeSeal()).Seal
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
	if s.m == nil {
		root, err := ledger.View{Reader: s.forged}.Root(size)
		w.check(err)
		return root
	}

	v, err := s.m.View()
	w.check(err)
	root, err = v.Ledger().Root(size)
	w.check(err)
	w.check(v.Close())
	return root
}

// rewrite makes a fork that is correctly hashed and sealed, but that no honest region could have made. change forges
// its last entry.
func (w *world) rewrite(z *zone, name string, entries int64, change func(entry string) string) *entry.Seal {
	w.t.Helper()
	honest := z.serves(w, "")
	st := store.NewMemory()
	log, err := ledger.Open(st)
	w.check(err)
	txn := store.NewTxn(st)
	f := &ledgerSource{forged: st}
	for _, s := range honest.seals {
		if s.Size < entries {
			f.seals = append(f.seals, s)
		}
	}

	for i := range entries {
		data := honest.entries[i]
		if i == entries-1 {
			was := string(data)
			if data = []byte(change(was)); string(data) == was {
				w.t.Fatalf("nothing was changed in %s", was)
			}
		}
		f.entries = append(f.entries, data)
		_, err := log.Append(txn, data)
		w.check(err)
	}

	w.check(st.Commit(txn.Writes()))
	root, err := log.Root()
	w.check(err)
	s := *honest.seals[len(honest.seals)-1]
	s.Number = int64(len(f.seals))
	s.Size = entries
	s.Root = root
	s.State = [32]byte{1, 2, 3}
	f.seals = append(f.seals, &s)
	z.forks[name] = f
	return &s
}

// lie publishes a checkpoint that is signed with the region's key.
func (w *world) lie(z *zone, c *checkpoint.Checkpoint) {
	w.t.Helper()
	note, err := checkpoint.Sign(c, w.fed.LogKeys[z.name])
	w.check(err)
	data := (&attest.Message{Kind: attest.KindCheckpoint, Document: w.fed.Document.Version, Payload: note}).Encode()
	w.say("%s: publish %s: %s", z.name, attest.TopicCheckpoints, w.describe(data))
	w.publish(z.name, attest.Topic{Name: attest.TopicCheckpoints}, data)
}

// forgedCode gives an entry another outcome.
func forgedCode(entry string) string {
	const good = `"code":0,`
	at := strings.LastIndex(entry, good)
	if at < 0 {
		return entry
	}
	return entry[:at] + `"code":7,` + entry[at+len(good):]
}

// forgedTime sets an entry's log time back by a minute.
func forgedTime(entry string) string {
	at := strings.LastIndex(entry, `"time":`) + len(`"time":`)
	end := at + strings.IndexByte(entry[at:], ',')
	millis, err := strconv.ParseInt(entry[at:end], 10, 64)
	if err != nil {
		return entry
	}
	return entry[:at] + strconv.FormatInt(millis-60_000, 10) + entry[end:]
}
