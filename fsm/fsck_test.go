package fsm_test

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/fsm/ledger"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/fsm/store/storetest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/testregion"
)

// TestFsck_DetectsCorruption damages one thing at a time, and runs both checks.
func TestFsck_DetectsCorruption(t *testing.T) {
	ctx := context.Background()
	build := func(t *testing.T) *fsmrig.Rig {
		r := fsmrig.New(t, fsmtest.New(1, 3, fsmtest.Market))
		a := r.RegisterAgent("alice")
		h := r.SubmitExpect(pci.Success, a.Sign("session.open", fsmrig.OpenData("s"), "")).Head
		giveGPULicense(r, "alice", "acme", 4)
		r.Now += fsmrig.Hour
		a.NowMillis = r.Now
		r.Apply(fsm.EncodeSeal())
		r.SubmitExpect(pci.Success, a.Sign("session.transition", fsmtest.Transition("s", "active", "meta", fsmrig.ReportedDenial), h))
		return r
	}

	for _, prefix := range []string{
		"Shead", "Sagent/", "Skey/", "Sconduct/", "Sreputation/", "Svoters", "N", "U", "X", "R", "E", "H", "T", "Z", "K",
		"Smarket/head", "Smarket/holder/", "Smarket/license/",
	} {
		for _, del := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s deleted %v", prefix, del), func(t *testing.T) {
				r := build(t)
				first := r.Records(prefix)[0]
				key, value := first.Key, first.Value
				if value = append(value, 0); len(value) > 1 {
					value = value[:len(value)-1]
				}

				value[len(value)-1] ^= 1
				if err := r.Store.Commit([]store.Write{{Key: key, Value: value, Delete: del}}); err != nil {
					t.Fatal(err)
				}

				_, err := fsm.Rederive(ctx, r.Store, store.NewMemory(), fsm.Config{Region: "a"}, fsmrig.NoProgress)
				if err2 := fsm.Check(ctx, r.Store, fsm.Config{Region: "a"}, fsmrig.NoProgress); err == nil && err2 == nil {
					t.Errorf("neither check found the damage to %q", key)
				}
			})
		}
	}
}

// This damage does not change the root of the commitment, or does not change the ledger.
func TestFsck_DetectsDamageBelowRoots(t *testing.T) {
	for _, prefix := range []string{"T", "R"} {
		r := fsmrig.New(t, fsmtest.New(1, 3))
		a := r.RegisterAgent("alice")
		for i := range 20 {
			r.SubmitExpect(pci.Success, a.Sign("session.open", fsmrig.OpenData(fmt.Sprintf("s%d", i)), ""))
		}

		r.Apply(fsm.EncodeSeal())
		var err error
		all := r.Records(prefix)
		key, value := all[len(all)-1].Key, all[len(all)-1].Value
		value[len(value)-1] ^= 1
		if err := r.Store.Commit([]store.Write{{Key: key, Value: value}}); err != nil {
			t.Fatal(err)
		}
		if prefix == "R" {
			err = fsm.Check(context.Background(), r.Store, fsm.Config{Region: "a"}, fsmrig.NoProgress)
		} else {
			_, err = fsm.Rederive(context.Background(), r.Store, store.NewMemory(), fsm.Config{Region: "a"}, fsmrig.NoProgress)
		}

		if err == nil {
			t.Errorf("damage to %q is not found", key)
		}
	}
}

func TestFsck_DetectsStorePrunedBeyondHorizon(t *testing.T) {
	r := testregion.NewShortHistory(t, "a")
	r.CertifyNextDay(ledger.TileWidth)
	cfg := fsm.Config{Region: "a", Archive: r.View().Ledger()}

	txn := store.NewTxn(r.Store)
	mustSucceed(t, r.View().Ledger().Prune(txn, 0, ledger.TileWidth), r.Store.Commit(txn.Writes()))
	if err := fsm.Check(t.Context(), r.Store, cfg, fsmrig.NoProgress); !errors.Is(err, fsm.ErrDiverged) {
		t.Errorf("checking a store that lacks entries after the horizon: %v, want ErrDiverged", err)
	}
}

// failingSnapshotStore makes one snapshot fail.
type failingSnapshotStore struct {
	store.Store
	until int
}

var errSnapshot = errors.New("too many open files")

func (f *failingSnapshotStore) Snapshot() (store.Snapshot, error) {
	f.until--
	if f.until == 0 {
		return nil, errSnapshot
	}
	return f.Store.Snapshot()
}

// TestFsck_ReleasesStoreOnFailure: otherwise, the store could not be closed or opened again until the process ends.
func TestFsck_ReleasesStoreOnFailure(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 3))
	r.SealAndCertify()
	if err := r.Machine.Close(); err != nil {
		t.Fatal(err)
	}

	for until := 1; until <= 3; until++ {
		if err := fsm.Check(t.Context(), &failingSnapshotStore{r.Store, until}, fsm.Config{Region: "a"}, fsmrig.NoProgress); (until < 3) != errors.Is(err, errSnapshot) {
			t.Errorf("snapshot %d: %v", until, err)
		}
	}

	if err := r.Store.Close(); err != nil {
		t.Error(err)
	}
}

// recordsOfEveryKind returns the records of a store that has every kind that a machine keeps.
func recordsOfEveryKind(tb testing.TB) (fed *fsmtest.Federation, records []store.Write) {
	tb.Helper()
	fed = fsmtest.New(4, 1, fsmtest.Market)
	st := store.NewMemory()
	m, err := fsm.Open(st, fsm.Config{Region: "a"})
	if err != nil {
		tb.Fatal(err)
	}

	index := uint64(0)
	apply := func(data []byte) fsm.Result {
		index++
		res, err := m.Apply([]fsm.Command{{Index: index, Term: 1, Data: data}})
		if err != nil {
			tb.Fatal(err)
		}
		return res[0]
	}

	submit := func(env *pci.Envelope) fsm.Receipt {
		return apply(fsm.EncodeProofs(env.TimestampMicros()/1000, [][]byte{env.Canonical()})).Receipts[0]
	}
	apply(fsm.EncodeGenesis(fsmrig.Start, fed.Document.Canonical()))
	agent, operator := fed.Agent("x", fsmrig.Start), fed.Operator("a", fsmrig.Start)
	accept := func(env *pci.Envelope) fsm.Receipt {
		r := submit(env)
		if !r.Accepted() {
			tb.Fatalf("%s: %+v", env.Payload.Action, r)
		}
		return r
	}

	accept(operator.Register("a", agent))
	accept(operator.Sign("market.pay", map[string]any{"region": "a", "to": "owner-of-x", "amount_micro": 400_000_000}, ""))
	for _, resource := range []string{"cpu", "gpu"} {
		accept(agent.Sign("market.issue", map[string]any{"region": "a", "resource": resource, "quantity": 1, "price_micro": 5_000_000}, ""))
	}

	head := accept(agent.Sign("session.open", fsmrig.OpenData("s"), "")).Head
	for _, state := range []string{"active", "computing"} {
		head = accept(agent.Sign("session.transition", fsmtest.Transition("s", state, "observation", 0.5, "meta", fsmrig.ReportedDenial, "spent", map[string]any{"tokens": 1}), head)).Head
	}

	accept(agent.Sign("session.branch", map[string]any{"session": "s", "name": "b"}, head))
	submit(agent.Sign("session.open", fsmrig.OpenData("low"), "", func(d *pci.Draft) { d.IhsanScore = 0.5 }))
	unsigned := apply(fsm.EncodeSeal()).Checkpoint
	sign := func(c checkpoint.Checkpoint, region string) []byte {
		c.OriginLine = checkpoint.OriginLine(fed.Document.Name, region)
		b, err := checkpoint.Sign(&c, fed.LogKeys[region])
		if err != nil {
			tb.Fatal(err)
		}
		return b
	}

	attest := func(data []byte) {
		if a := apply(data).Attested; !a.Accepted() {
			tb.Fatalf("%+v", a)
		}
	}

	own, other := *unsigned.Checkpoint(), *unsigned.Checkpoint()
	other.Root[0]++
	attest(fsm.EncodeCertify(unsigned.Number, sign(own, "a")))
	attest(fsm.EncodeVote("b", 1, sign(own, "b"), nil))
	two, err := checkpoint.Contradiction(sign(own, "c"), sign(other, "c")).Marshal()
	if err != nil {
		tb.Fatal(err)
	}

	attest(fsm.EncodeEvidence("c", two))
	agent.NowMillis += 2000
	accept(agent.Sign("session.open", fsmrig.OpenData("later"), ""))
	accept(operator.Sign("attachment.erase", map[string]any{"region": "a", "session": "s"}, ""))
	records = storetest.Records(tb, st, nil, nil)
	if err := m.Close(); err != nil {
		tb.Fatal(err)
	}
	return fed, records
}

// resumeAfterMillis is the time at which the machine continues with a damaged store, two hours after the start.
const resumeAfterMillis = 7_200_000

// FuzzDamagedRecord replaces any record of a store with any bytes. The machine then opens, checks, reads and changes
// the store. It may return errors, but must not panic.
func FuzzDamagedRecord(f *testing.F) {
	fed, records := recordsOfEveryKind(f)
	kinds := map[byte]bool{}
	for i, r := range records {
		if !kinds[r.Key[0]] {
			f.Add(uint16(i), []byte{}, false)
			f.Add(uint16(i), r.Value[:len(r.Value)/2], false)
			f.Add(uint16(i), append([]byte{0xff}, r.Value...), false)
			f.Add(uint16(i), []byte{1, 2, 3, 4, 5, 6, 7, 8, 9, 10}, true)
		}
		kinds[r.Key[0]] = true
	}

	if len(kinds) < 10 {
		f.Fatalf("the store has records of %d kinds alone", len(kinds))
	}
	f.Fuzz(func(t *testing.T, which uint16, value []byte, gone bool) {
		damaged := append([]store.Write(nil), records...)
		damaged[int(which)%len(damaged)].Value, damaged[int(which)%len(damaged)].Delete = value, gone
		st := store.NewMemory()
		if err := st.Commit(damaged); err != nil {
			t.Fatal(err)
		}

		_ = fsm.Check(t.Context(), st, fsm.Config{Region: "a"}, fsmrig.NoProgress)
		m, err := fsm.Open(st, fsm.Config{Region: "a"})
		if err != nil {
			return
		}

		readAll(m)
		agent := fed.Agent("x", fsmrig.Start+resumeAfterMillis) // so that nonces expire, and the market's epoch ends
		_, _ = m.Apply([]fsm.Command{
			{Index: 1 << 20, Term: 1, Data: fsm.EncodeProofs(fsmrig.Start+resumeAfterMillis, [][]byte{
				agent.Sign("session.transition", fsmtest.Transition("s", "active"), "").Canonical(),
				agent.Sign("session.open", fsmrig.OpenData("after"), "").Canonical(),
			})},
			{Index: 1<<20 + 1, Term: 1, Data: fsm.EncodeSeal()},
		})

		readAll(m)
		_ = m.Close()
	})
}

// readAll reads everything that a node shows. It ignores errors.
func readAll(m *fsm.Machine) {
	v, err := m.View()
	if err != nil {
		return
	}
	defer v.Close()

	_, _ = m.Erasures(0)
	_, _ = v.Document()
	_, _ = v.Sessions("", 10)
	_, _ = v.Registry().Agents("", 10)
	_, _ = v.Voters()
	_, _ = v.History("s", 0, 10)
	_, _ = v.Session("s")
	_, _ = v.Accounting().Conduct("x", 0)
	_, _ = v.Accounting().OpenBreakers(0)
	_, _ = v.Accounting().Spending("", 10)
	_, _ = v.Accounting().AgentSpending("x")
	_, _ = v.Market()
	_, _ = v.Trading().Holder("owner-of-x")
	_, _ = v.Trading().Holders("", 10)
	_, _ = v.Trading().License(0)
	_, _ = v.Trading().Licenses(0, 10)
	_, _ = v.Epochs(1<<40, 10)
	_, _ = v.CertificatesFrom(0, 10)
	_, _, _ = fsmrig.CoveringCertificate(v, 0)
	for _, origin := range []string{"b", "c"} {
		_, _ = v.Attestation().Lock(origin)
		_, _ = v.Attestation().Evidence(origin)
	}

	for i := range int64(10) {
		_, _ = v.CheckpointAt(i)
		_, _ = v.CheckpointFrom(i)
		if e, err := v.Entry(i); err == nil && e.Envelope != nil {
			_, _ = v.Receipt(e.Envelope.Digest())
		}
	}

	_, _ = m.ProveSealed("s")
	_, _ = m.ProveCertified("s")
}

// A failing disk must not look like a damaged ledger.
func TestRederive_ReportsStoreFaults(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 3))
	r.SealAndCertify()
	check.NoError(t, r.Machine.Close())

	var faults storetest.Faults
	st := faults.Wrap(r.Store)
	for faulted := true; faulted; {
		var err error
		faulted, err = faults.Attempt(t, func() error {
			_, err := fsm.Rederive(t.Context(), st, store.NewMemory(), fsm.Config{Region: "a"}, fsmrig.NoProgress)
			return err
		})
		if faulted != (err != nil) {
			t.Fatalf("got %v, want an error exactly after a fault (%t)", err, faulted)
		}
	}
}
