package fsm_test

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/fsm/store/storetest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/checkpoint"
)

// recordsOfEveryKind is a state with records of every kind that a machine keeps.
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
	apply(fsm.EncodeGenesis(Start, fed.Document.Canonical()))
	agent, operator := fed.Agent("x", Start), fed.Operator("a", Start)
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

	head := accept(agent.Sign("session.open", OpenData("s"), "")).Head
	for _, state := range []string{"active", "computing"} {
		head = accept(agent.Sign("session.transition", fsmtest.Transition("s", state, "observation", 0.5, "meta", ReportedDenial, "spent", map[string]any{"tokens": 1}), head)).Head
	}

	accept(agent.Sign("session.branch", map[string]any{"session": "s", "name": "b"}, head))
	submit(agent.Sign("session.open", OpenData("low"), "", func(d *pci.Draft) { d.IhsanScore = 0.5 }))
	seal := apply(fsm.EncodeSeal()).Seal
	sign := func(c checkpoint.Checkpoint, region string) []byte {
		c.Origin = checkpoint.Origin(fed.Document.Name, region)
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

	own, other := *seal.Checkpoint(), *seal.Checkpoint()
	other.Root[0]++
	attest(fsm.EncodeCertify(seal.Number, sign(own, "a")))
	attest(fsm.EncodeVote("b", 1, sign(own, "b"), nil))
	two, err := checkpoint.Contradiction(sign(own, "c"), sign(other, "c")).Marshal()
	if err != nil {
		tb.Fatal(err)
	}

	attest(fsm.EncodeEvidence("c", two))
	agent.NowMillis += 2000
	accept(agent.Sign("session.open", OpenData("later"), ""))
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

		_ = fsm.Check(t.Context(), st, fsm.Config{Region: "a"}, NoProgress)
		m, err := fsm.Open(st, fsm.Config{Region: "a"})
		if err != nil {
			return
		}

		readAll(m)
		agent := fed.Agent("x", Start+resumeAfterMillis) // so that nonces are forgotten, and the market's epoch ends
		_, _ = m.Apply([]fsm.Command{
			{Index: 1 << 20, Term: 1, Data: fsm.EncodeProofs(Start+resumeAfterMillis, [][]byte{
				agent.Sign("session.transition", fsmtest.Transition("s", "active"), "").Canonical(),
				agent.Sign("session.open", OpenData("after"), "").Canonical(),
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
	_, _, _ = CoveringCertificate(v, 0)
	for _, origin := range []string{"b", "c"} {
		_, _ = v.Attestation().Lock(origin)
		_, _ = v.Attestation().Evidence(origin)
	}

	for i := range int64(10) {
		_, _ = v.SealAt(i)
		_, _ = v.SealFrom(i)
		if e, err := v.Entry(i); err == nil && e.Envelope != nil {
			_, _ = v.Receipt(e.Envelope.Digest())
		}
	}

	_, _ = m.ProveSealed("s")
	_, _ = m.ProveCertified("s")
}

// TestRow_DamageNeverYieldsWrongReceipt: if a row points to another entry, the sender of a proof must not get that entry's
// receipt.
func TestRow_DamageNeverYieldsWrongReceipt(t *testing.T) {
	const damaged = 1024 // entries in complete groups; the genesis is the first
	r := New(t, fsmtest.New(1, 3, fsmtest.OpenRegistration))
	a := r.Fed.Agent("x", r.Now)
	var proofs []*pci.Envelope
	for i := range 1100 {
		proofs = append(proofs, a.Sign("session.open", OpenData(fmt.Sprint("s", i)), ""))
	}

	for some := range slices.Chunk(proofs, 500) {
		r.Submit(some...)
	}

	check := func(found int) {
		t.Helper()
		v := r.View()
		for i, p := range proofs {
			rec, err := v.Receipt(p.Digest())
			e, err2 := v.EntryByEnvelopeID(p.EnvelopeID)
			if (err == nil) != (i >= found) || (err2 == nil) != (i >= found) || err == nil && (rec.Digest != p.Digest() || e.Index != rec.Index) {
				t.Fatalf("proof %d: receipt %+v, %v; %v", i, rec, err, err2)
			}
		}
	}

	check(0)
	r.OpenMachine()
	check(0)
	row := func(index uint64) []byte { return binary.BigEndian.AppendUint64([]byte("R"), index) }
	var writes []store.Write
	for i := range uint64(damaged - 1) {
		other, err := r.Store.Get(row(1 + (i+1)%(damaged-1)))
		if err != nil {
			t.Fatal(err)
		}
		writes = append(writes, store.Write{Key: row(1 + i), Value: other})
	}

	if err := r.Store.Commit(writes); err != nil {
		t.Fatal(err)
	}

	check(damaged - 1)
	r.OpenMachine()
	check(damaged - 1)
	if err := fsm.Check(t.Context(), r.Store, fsm.Config{Region: "a"}, NoProgress); !errors.Is(err, fsm.ErrDiverged) {
		t.Errorf("the damage is not found: %v", err)
	}
}
