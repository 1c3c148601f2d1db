package fsm_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/computemarket"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/governance/market"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/test/kit/check"
)

const (
	credit = int64(market.Credit)
	hour   = int64(market.EpochMillis)
)

// trader is a registered agent that has an owner of its own, and the operator of its region.
type trader struct {
	r        *rig
	agent    *fsmtest.Sender
	operator *fsmtest.Sender
}

func (r *rig) trader(id string) *trader {
	r.t.Helper()
	w := &trader{r: r, agent: r.fed.Agent(id, r.now), operator: r.fed.Operator("a", r.now)}
	key := federation.Key(w.agent.Key.Public())
	r.want(pci.Success, w.operator.Sign("agent.register", inMarket("agent_id", id, "agent_type", "PAT", "public_key", key.String(), "owner", w.owner()), "",
		func(d *pci.Draft) { d.Nonce = fsmtest.Key("nonce-" + id).Seed() }))
	return w
}

func (w *trader) owner() string { return "owner-of-" + w.agent.AgentID }

func inMarket(pairs ...any) map[string]any {
	d := map[string]any{"region": "a"}
	for i := 0; i < len(pairs); i += 2 {
		d[fmt.Sprint(pairs[i])] = pairs[i+1]
	}
	return d
}

func (w *trader) sign(action string, pairs ...any) *pci.Envelope {
	w.agent.NowMillis = w.r.now
	return w.agent.Sign(action, inMarket(pairs...), "")
}

func (w *trader) issue(resource string, quantity, price int64) *pci.Envelope {
	return w.sign("market.issue", "resource", resource, "quantity", quantity, "price_micro", price)
}

func (w *trader) buy(license, limit, price int64) *pci.Envelope {
	return w.sign("market.buy", "license", license, "limit_micro", limit, "price_micro", price)
}

func (w *trader) buyPart(license, units int64) *pci.Envelope {
	return w.sign("market.buy", "license", license, "quantity", units, "limit_micro", 20*credit, "price_micro", 25*credit)
}

func (w *trader) reassess(license, price int64) *pci.Envelope {
	return w.sign("market.reassess", "license", license, "price_micro", price)
}

func (w *trader) grant(amount int64) *pci.Envelope {
	w.operator.NowMillis = w.r.now
	return w.operator.Sign("market.pay", inMarket("to", w.owner(), "amount_micro", amount), "", func(d *pci.Draft) {
		d.Nonce = fsmtest.Key(fmt.Sprintf("grant %d %s", w.r.index, w.owner())).Seed()
	})
}

// trades gives an agent's owner a number of gpu licenses.
func (r *rig) trades(id, owner string, gpu int64) {
	r.t.Helper()
	w := &trader{r: r, agent: r.fed.Agent(id, r.now), operator: r.fed.Operator("a", r.now)}
	r.want(pci.Success, w.operator.Sign("market.pay", inMarket("to", owner, "amount_micro", 100*gpu*credit), "", func(d *pci.Draft) {
		d.Nonce = [32]byte{42}
	}))
	r.want(pci.Success, w.agent.Sign("market.issue", inMarket("resource", "gpu", "quantity", gpu, "price_micro", 5*credit), "", func(d *pci.Draft) {
		d.Nonce = [32]byte{43}
	}))
}

func (r *rig) market() *computemarket.Status {
	r.t.Helper()
	s, err := r.view().Market()
	if err != nil {
		r.t.Fatal(err)
	}
	return s
}

func TestMarket(t *testing.T) {
	r := newRig(t, fsmtest.New(1, 3, fsmtest.Market))
	a, b := r.trader("alice"), r.trader("bob")
	gpu := func(n int64) map[string]any { return map[string]any{"type": "gpu", "quantity": n} }
	head := r.want(pci.Success, a.agent.Sign("session.open", open("s"), "")).Head

	lacks := r.want(pci.RejectADLInvalidTx, a.agent.Sign("session.transition", to("s", "active", "resource", gpu(4)), head))
	if u := lacks.Unlicensed; u == nil || *u != (outcome.Unlicensed{Owner: a.owner(), Resource: market.GPU, Asked: 4}) || !strings.Contains(lacks.Message(), "bizra market buy gpu 4") {
		t.Fatalf("without a license: %+v: %s", lacks, lacks.Message())
	}
	r.want(pci.RejectADLNegativeHolding, a.issue("gpu", 4, 5*credit))
	r.want(pci.Success, a.grant(1000*credit))
	r.want(pci.Success, b.grant(1000*credit))
	r.want(pci.RejectADLNegativeHolding, b.grant(1_000_000*credit))
	got := r.want(pci.Success, a.issue("gpu", 4, 5*credit))
	if m := got.Market; m == nil || m.License == nil || *m.License != 0 || m.Paid != 8*credit {
		t.Fatalf("issue: %+v", got.Market)
	}
	r.want(pci.RejectADLInvalidTx, a.issue("gpu", 61, 5*credit))
	r.want(pci.RejectADLInvalidTx, a.issue("storage", 1, 5*credit)) // there is none
	r.want(pci.RejectADLDustAmount, a.issue("gpu", 1, credit-1))
	r.want(pci.RejectADLInvalidTx, a.agent.Sign("session.transition", to("s", "active", "resource", gpu(5)), head))
	head = r.want(pci.Success, a.agent.Sign("session.transition", to("s", "active", "resource", gpu(4)), head)).Head
	r.want(pci.RejectADLInvalidTx, b.buy(0, 5*credit-1, 5*credit))
	r.want(pci.Success, b.buy(0, 5*credit, 6*credit))
	r.want(pci.RejectADLInvalidTx, a.agent.Sign("session.transition", to("s", "computing", "resource", gpu(1)), head)) // it is sold
	r.want(pci.RejectADLInvalidTx, a.reassess(0, 5*credit))
	r.want(pci.Success, b.reassess(0, 10*credit))
	r.want(pci.Success, a.sign("market.pay", "to", b.owner(), "amount_micro", credit))
	r.want(pci.RejectRoleViolation, a.operator.Sign("market.issue", inMarket("resource", "gpu", "quantity", 1, "price_micro", 5*credit), ""))
	r.want(pci.RejectIhsanBelowMin, a.agent.Sign("market.issue", inMarket("resource", "gpu", "quantity", 1, "price_micro", 5*credit), "", func(d *pci.Draft) {
		d.IhsanScore = 0.9
	}))

	// An hour later, the epoch is settled before the next proof of any kind.
	r.now += hour
	a.agent.NowMillis = r.now
	size := r.size()
	r.want(pci.Success, a.agent.Sign("session.open", open("t"), ""))
	v := r.view()
	epochs, err := v.Epochs(1<<40, 10)
	if err != nil || len(epochs) != 1 || r.size() != size+2 || epochs[0].Index != size || int64(epochs[0].Time) != r.now {
		t.Fatalf("%d entries after %d, epochs %+v: %v", r.size(), size, epochs, err)
	}
	if e := epochs[0]; e.Number != 1 || e.Tax != credit/2 || e.Each != credit/2 || e.Holders != 1 || e.Declared != 10*credit || e.Pot != 0 {
		t.Fatalf("epoch: %+v", e)
	}
	r.want(pci.Success, b.sign("market.release", "license", 0))
	if s := r.market(); s.Head.Issued[market.GPU] != 0 || s.Head.Holders != 0 || s.Head.Supply != 1_000_000*credit {
		t.Fatalf("after the release: %+v", s)
	}
	r.sealed()
	r.checked()
}

// TestNoMarketWithoutRules: if the document gives a region no market, the state has none, and market proofs make no
// entries.
func TestNoMarketWithoutRules(t *testing.T) {
	r := newRig(t, fsmtest.New(1, 3))
	a := r.trader("alice")
	head := r.want(pci.Success, a.agent.Sign("session.open", open("s"), "")).Head
	size := r.size()
	for _, e := range []*pci.Envelope{
		a.issue("gpu", 1, credit), a.buy(0, credit, credit), a.reassess(0, credit),
		a.sign("market.release", "license", 0), a.grant(credit),
		a.agent.Sign("session.transition", to("s", "active", "resource", map[string]any{"type": "gpu", "quantity": 1}), head),
	} {
		if rec := r.want(pci.RejectSchema, e); rec.HasEntry || !strings.Contains(rec.Message(), "has no market") {
			t.Errorf("%s got %+v, want no entry, because the region has no market", e.Payload.Action, rec)
		}
	}

	r.now += 3 * hour
	a.agent.NowMillis = r.now
	r.want(pci.Success, a.agent.Sign("session.open", open("t"), ""))
	if _, err := r.view().Market(); !errors.Is(err, fsm.ErrNotFound) {
		t.Errorf("there is a market: %v", err)
	}
	if n := r.count([]byte("Smarket/")) + r.count([]byte("K")); n != 0 || r.size() != size+1 {
		t.Errorf("%d records of a market, %d entries", n, r.size())
	}
}

func TestMarketDataIsChecked(t *testing.T) {
	r := newRig(t, fsmtest.New(1, 3, fsmtest.Market))
	a := r.trader("alice")
	head := r.want(pci.Success, a.agent.Sign("session.open", open("s"), "")).Head
	good := map[string]map[string]any{
		"market.issue":    inMarket("resource", "gpu", "quantity", 1, "price_micro", credit),
		"market.reassess": inMarket("license", 0, "price_micro", credit),
		"market.buy":      inMarket("license", 0, "limit_micro", credit, "price_micro", credit),
		"market.release":  inMarket("license", 0),
		"market.pay":      inMarket("to", "x", "amount_micro", credit),
	}

	tried := 0
	refuse := func(what, action string, data map[string]any, head string) {
		t.Helper()
		tried++
		if rec := r.submit(a.agent.Sign(action, data, head))[0]; rec.Code != pci.RejectSchema || rec.HasEntry {
			t.Errorf("%s with %s %v got %v, want REJECT_SCHEMA without an entry", action, what, data, rec.Code)
		}
	}

	for action, data := range good {
		if rec := r.submit(a.agent.Sign(action, data, ""))[0]; !rec.HasEntry {
			t.Errorf("%s of good form: %v %s", action, rec.Code, rec.Reason)
		}

		refuse("with a state_hash", action, data, head)
		refuse("with more", action, changed(data, "more", 1), "")
		for name := range data {
			refuse("without "+name, action, changed(data, name, nil), "")
			refuse("of another type "+name, action, changed(data, name, 1.5), "")
		}

		if _, has := data["license"]; has {
			refuse("license below 0", action, changed(data, "license", -1), "")
		}
	}

	refuse("unknown resource", "market.issue", changed(good["market.issue"], "resource", "tpu"), "")
	refuse("no units", "market.buy", changed(good["market.buy"], "quantity", 0), "")
	refuse("provider", "market.pay", changed(good["market.pay"], "for", "bob"), "")
	refuse("owner", "market.pay", changed(good["market.pay"], "to", "a:b"), "")
	for _, res := range []any{
		"gpu",
		map[string]any{},
		map[string]any{"type": "gpu"},
		map[string]any{"type": "tpu", "quantity": 1},
		map[string]any{"type": "gpu", "quantity": 0},
		map[string]any{"type": "gpu", "quantity": 1, "more": 1},
	} {
		refuse("resource", "session.transition", to("s", "active", "resource", res), head)
	}

	if tried < 50 {
		t.Errorf("only %d variants were tried", tried)
	}
}

func changed(data map[string]any, name string, value any) map[string]any {
	c := maps.Clone(data)
	c[name] = value
	if value == nil {
		delete(c, name)
	}
	return c
}

// TestMarketComesLater: a document may add a market, and change its numbers as far as the treasury allows. It may not
// remove the market.
func TestMarketComesLater(t *testing.T) {
	r := newRig(t, fsmtest.New(1, 3))
	a := r.trader("alice")
	r.now += 5 * hour
	r.adopt(r.fed.Next(fsmtest.Market))
	if s := r.market(); s.Head.StartMillis != r.now || s.Head.Treasury != 1_000_000*credit {
		t.Fatalf("founded as %+v", s)
	}

	r.want(pci.Success, a.grant(900_000*credit))
	supply := func(credits int64) *fsmtest.Federation {
		return r.fed.Next(func(d *federation.Document) {
			rules := *d.Regions[0].Market
			rules.Supply, rules.Capacity[market.GPU] = credits*credit, 32
			d.Regions[0].Market = &rules
		})
	}

	size := r.size()
	less := supply(899_999)
	if rec := r.offer(r.adoption(less), less.Document.Canonical()); rec.Code != pci.RejectSchema || rec.HasEntry || !strings.Contains(rec.Reason, "treasury") {
		t.Fatalf("credits of owners are taken away: %+v", rec)
	}

	none := r.fed.Next(func(d *federation.Document) { d.Regions[0].Market = nil })
	if rec := r.offer(r.adoption(none), none.Document.Canonical()); rec.Code != pci.RejectSchema || rec.HasEntry || r.size() != size {
		t.Fatalf("the market is taken away: %+v", rec)
	}

	r.adopt(supply(900_000))
	if s := r.market(); s.Head.Treasury != 0 || s.Head.Supply != 900_000*credit || s.Rules.Capacity[market.GPU] != 32 {
		t.Fatalf("after less supply: %+v", s)
	}

	r.want(pci.RejectADLInvalidTx, a.issue("gpu", 33, 70*credit))
	r.want(pci.Success, a.issue("gpu", 22, 70*credit))
	r.open() // a restart finds the new rules
	r.now += hour
	r.adopt(supply(1_000_000)) // with an epoch before it
	if s := r.market(); s.Head.Epoch != 1 || s.Head.Treasury != 100_000*credit+44*credit {
		t.Fatalf("after more supply: %+v", s)
	}

	r.sealed()
	r.checked()
}

// TestMarketThroughTheMachine applies random steps of six owners. Each command conserves the credits, and the Gini
// coefficient is within its limit after each epoch. A restart and a re-executed ledger give the same market, and
// altered outcomes are detected.
func TestMarketThroughTheMachine(t *testing.T) {
	check.E2E(t)

	fed := fsmtest.New(1, 3, fsmtest.Market, fsmtest.Lenient)
	codes, did := map[pci.Code]int{}, map[string]int64{}
	met := []pci.Code{
		pci.Success, pci.RejectADLGiniExceeded, pci.RejectADLNegativeHolding, pci.RejectADLDustAmount,
		pci.RejectADLInvalidTx,
	}
	done := []string{"epochs", "lapsed", "revoked", "freed", "paid"}
	trade := func(rt *rapid.T) {
		r := newRig(t, fed)
		var owners []*trader
		for i := range 6 {
			owners = append(owners, r.trader(fmt.Sprintf("t%d", i)))
			r.want(pci.Success, owners[i].grant(rapid.Int64Range(1, 2000).Draw(rt, "granted")*credit))
		}

		for range 40 {
			r.now += rapid.SampledFrom([]int64{0, 1, 1000, hour / 5, hour / 2, hour, 25 * hour}).Draw(rt, "wait")
			var envs []*pci.Envelope
			for range rapid.IntRange(1, 3).Draw(rt, "batch") {
				envs = append(envs, drawTrade(rt, r, rapid.SampledFrom(owners).Draw(rt, "who")))
			}

			for _, rec := range r.submit(envs...) {
				codes[rec.Code]++
			}

			switch rapid.IntRange(0, 9).Draw(rt, "then") {
			case 0:
				r.sealed()
			case 1:
				r.open() // what is in memory is made again from the records
			}

			r.conserves(rt)
		}

		r.epochsKeepTheLimit(rt, did)
		ctx := context.Background()
		root, err := r.m.StateRoot()
		if err := errors.Join(err, fsm.Check(ctx, r.st, fsm.Config{Region: "a"}, quiet)); err != nil {
			rt.Fatal(err)
		}

		again, err := fsm.Rederive(ctx, r.st, store.NewMemory(), fsm.Config{Region: "a"}, quiet)
		if err != nil || again.State != root {
			rt.Fatalf("state %x, derived again %x: %v", root, again.State, err)
		}
	}

	for range 5 { // some steps are so rare that one check may have none
		rapid.Check(t, trade)
		if !slices.ContainsFunc(met, func(c pci.Code) bool { return codes[c] == 0 }) && !slices.ContainsFunc(done, func(what string) bool { return did[what] == 0 }) {
			break
		}
	}

	t.Log(codes, did)
	for _, c := range met {
		if codes[c] == 0 {
			t.Errorf("no step met %v", c)
		}
	}

	for _, what := range done {
		if did[what] == 0 {
			t.Errorf("no epoch %s anything", what)
		}
	}

	if codes[pci.RejectADLConservation] != 0 {
		t.Error("a step would have made credits or lost them")
	}
}

func drawTrade(rt *rapid.T, r *rig, w *trader) *pci.Envelope {
	s := r.market()
	price := rapid.SampledFrom([]int64{credit - 1, 8 * credit, credit, 3 * credit, 20 * credit, 90 * credit}).Draw(rt, "price")
	price = min(price, 2000*credit)
	license := rapid.Int64Range(0, s.Head.Next).Draw(rt, "license")
	if h, err := r.view().Trading().Holder(w.owner()); err == nil && len(h.Licenses) > 0 && rapid.IntRange(0, 4).Draw(rt, "own") > 0 {
		license = rapid.SampledFrom(h.Licenses).Draw(rt, "of its own")
	}

	switch rapid.IntRange(0, 8).Draw(rt, "step") {
	case 0, 1, 2:
		return w.issue(rapid.SampledFrom([]string{"gpu", "cpu", "storage"}).Draw(rt, "resource"), rapid.Int64Range(1, 44).Draw(rt, "units"), price)
	case 3, 4:
		return w.reassess(license, price)
	case 5:
		return w.buy(rapid.Int64Range(0, s.Head.Next).Draw(rt, "bought"), 2000*credit, price)
	case 6:
		return w.sign("market.release", "license", license)
	case 7:
		return w.sign("market.pay", "to", fmt.Sprintf("owner-of-t%d", rapid.IntRange(0, 7).Draw(rt, "to")), "amount_micro", price)
	default:
		return w.grant(price)
	}
}

// conserves sums the credits in all accounts.
func (r *rig) conserves(t interface{ Fatalf(string, ...any) }) {
	v := r.view()
	s, err1 := v.Market()
	holders, err2 := v.Trading().Holders("", fsm.PageMax)
	sum := int64(0)
	var values []int64
	for _, h := range holders {
		sum += h.Balance
		if units := h.Units[market.GPU]; units > 0 {
			values = append(values, units)
		}
	}

	gini, err3 := market.GiniOf(values)
	if err := errors.Join(err1, err2, err3); err != nil {
		t.Fatalf("read the market: %v", err)
	}
	if sum += s.Head.Treasury + s.Head.Pot; sum != s.Rules.Supply || s.Head.Supply != s.Rules.Supply || gini != s.Resources[market.GPU].Holdings {
		t.Fatalf("%d micro-credits where there are %d; Gini %v where it is %v",
			sum, s.Rules.Supply, s.Resources[market.GPU].Holdings.Float64(), gini.Float64())
	}
}

func (r *rig) epochsKeepTheLimit(t interface{ Fatalf(string, ...any) }, did map[string]int64) {
	epochs, err := r.view().Epochs(1<<40, fsm.PageMax)
	if err != nil {
		t.Fatalf("read epochs: %v", err)
	}

	for _, e := range epochs {
		if e.GiniAfter > 10_000*market.GiniLimitPercent {
			t.Fatalf("after an epoch the Gini is above its limit: %+v", e)
		}
		did["epochs"]++
		did["lapsed"] += e.Lapsed
		did["revoked"] += e.Revoked
		did["freed"] += e.Freed
		did["paid"] += e.PaidOut
	}
}

// TestForgedEpochsAreRefused: re-execution accepts an epoch only if one is due, and only with the correct result.
func TestForgedEpochsAreRefused(t *testing.T) {
	r := newRig(t, fsmtest.New(1, 3, fsmtest.Market))
	a, b := r.trader("alice"), r.trader("bob")
	for _, w := range []*trader{a, b} {
		r.want(pci.Success, w.grant(1000*credit))
	}

	r.want(pci.Success, a.issue("gpu", 1, 5*credit))
	r.now += hour
	r.want(pci.Success, b.issue("gpu", 1, 5*credit))
	entries, err := r.view().Ledger().Entries(0, r.size(), 1<<20)
	if err != nil {
		t.Fatal(err)
	}

	at := len(entries) - 2
	if e, err := entry.Parse(entries[at]); err != nil || e.Kind != entry.KindEpoch {
		t.Fatalf("the entry before the last is no epoch: %s", entries[at])
	}

	follow := func(entries ...[]byte) error {
		m, err := fsm.Open(store.NewMemory(), fsm.Config{
			Region:   "a",
			Document: func([32]byte) ([]byte, bool) { return r.fed.Document.Canonical(), true },
		})
		if err != nil {
			t.Fatal(err)
		}

		err = m.ApplyEntries(entries)
		if err != nil && m.Size() != 0 {
			t.Errorf("a refused call left %d entries", m.Size())
		}
		return err
	}
	if err := follow(entries...); err != nil {
		t.Fatalf("the honest ledger is refused: %v", err)
	}

	with := func(i int, was, is string) []byte {
		forged := strings.Replace(string(entries[i]), was, is, 1)
		if forged == string(entries[i]) {
			t.Fatalf("nothing to forge: %s", entries[i])
		}
		return []byte(forged)
	}

	index := func(i, as int) []byte { return with(i, fmt.Sprintf(`"index":%d`, i), fmt.Sprintf(`"index":%d`, as)) }
	twice := with(at, fmt.Sprintf(`"index":%d`, at), fmt.Sprintf(`"index":%d`, at+1))
	for name, forged := range map[string][][]byte{
		"left out": append(slices.Clone(entries[:at]), index(at+1, at)),
		"twice":    append(slices.Clone(entries[:at+1]), twice),
		"early": append(slices.Clone(entries[:at]), with(at, fmt.Sprintf(`"time":%d`, r.now), fmt.Sprintf(`"time":%d`,
			r.now-1))),
		"other numbers": append(slices.Clone(entries[:at]), with(at, `"each_micro":250000`, `"each_micro":250001`)),
		"at genesis":    {with(at, fmt.Sprintf(`"index":%d`, at), `"index":0`)},
	} {
		if err := follow(forged...); !errors.Is(err, fsm.ErrDiverged) {
			t.Errorf("%s: %v", name, err)
		}
	}

	none := fsmtest.New(1, 3)
	m, err := fsm.Open(store.NewMemory(), fsm.Config{Region: "a", Own: none.Document})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := m.Apply([]fsm.Command{{Index: 1, Term: 1, Data: fsm.EncodeGenesis(start, none.Document.Canonical())}}); err != nil {
		t.Fatal(err)
	}
	if err := m.ApplyEntries([][]byte{with(at, fmt.Sprintf(`"index":%d`, at), `"index":1`)}); !errors.Is(err, fsm.ErrDiverged) {
		t.Errorf("without a market: %v", err)
	}
}

// Epochs are listed newest first, also across long times without a proof, which leave gaps in their numbers.
func TestEpochsAreListedAcrossGaps(t *testing.T) {
	r := newRig(t, fsmtest.New(1, 3, fsmtest.Market))
	a := r.trader("alice")
	for i, hours := range []int64{1, 1, 5 * fsm.PageMax, 1} {
		r.now += hours * hour
		a.agent.NowMillis = r.now
		r.want(pci.Success, a.agent.Sign("session.open", open(fmt.Sprint("s", i)), ""))
	}

	for _, test := range []struct {
		before int64
		limit  int
		want   []int64
	}{
		{math.MaxInt64, 10, []int64{5003, 5002, 2, 1}},
		{5003, 2, []int64{5002, 2}},
		{4000, 10, []int64{2, 1}},
		{1, 10, nil},
	} {
		epochs, err := r.view().Epochs(test.before, test.limit)
		var got []int64
		for _, e := range epochs {
			got = append(got, e.Number)
		}
		if err != nil || !slices.Equal(got, test.want) {
			t.Errorf("%d epochs before %d: got %v, %v, want %v", test.limit, test.before, got, err, test.want)
		}
	}
}

// TestSelfRegisteredAgentsHoldNothing: a name costs nothing, so it must not lead to credits or licenses.
func TestSelfRegisteredAgentsHoldNothing(t *testing.T) {
	r := newRig(t, fsmtest.New(1, 3, fsmtest.Market, fsmtest.OpenRegistration))
	alice := r.trader("alice")
	r.want(pci.Success, alice.grant(1000*credit))
	r.want(pci.Success, alice.issue("gpu", 4, 5*credit))
	refused := func(env *pci.Envelope) {
		t.Helper()
		if got := r.want(pci.RejectADLInvalidTx, env); got.Reason != "self-registered" {
			t.Errorf("%s by %s: reason %q, want self-registered", env.Payload.Action, env.Sender.AgentID, got.Reason)
		}
	}
	useGPU := func(w *trader, head string) *pci.Envelope {
		return w.agent.Sign("session.transition", to(w.agent.AgentID, "active", "resource", map[string]any{"type": "gpu", "quantity": 1}), head)
	}
	// The thief takes the name of Alice's owner.
	thief, guest := &trader{r: r, agent: r.fed.Agent(alice.owner(), r.now)}, &trader{r: r, agent: r.fed.Agent("guest", r.now), operator: alice.operator}
	head := ""
	for _, w := range []*trader{thief, guest} {
		refused(w.sign("market.pay", "to", "friend", "amount_micro", credit)) // as its first proof
		head = r.want(pci.Success, w.agent.Sign("session.open", open(w.agent.AgentID), "")).Head
		refused(useGPU(w, head))
		refused(w.issue("cpu", 1, 5*credit))
		refused(w.buy(0, 5*credit, 5*credit))
		refused(w.reassess(0, credit))
		refused(w.sign("market.release", "license", 0))
		refused(w.sign("market.pay", "to", "friend", "amount_micro", credit))
	}
	refused(alice.sign("market.pay", "to", "guest", "amount_micro", credit))
	refused(alice.operator.Sign("market.pay", inMarket("to", "guest", "amount_micro", credit), ""))
	r.want(pci.Success, alice.grant(credit)) // the thief cannot stop this

	// A squatter can stop the first payment to an owner, until an operator does what the refusal says.
	bob := &trader{r: r, agent: r.fed.Agent("bob", r.now), operator: alice.operator}
	r.want(pci.Success, r.fed.Agent(bob.owner(), r.now).Sign("session.open", open("squatter"), ""))
	if got := r.want(pci.RejectADLInvalidTx, bob.grant(credit)); !strings.Contains(got.Message(), "bizra access revoke") {
		t.Errorf("the refusal does not say how to free the name: %s", got.Message())
	}
	r.want(pci.Success, bob.operator.Sign("agent.revoke", inMarket("agent_id", bob.owner(), "reason", "squats"), ""))
	r.want(pci.Success, bob.grant(credit))

	register := func(key federation.Key) *pci.Envelope {
		return alice.operator.Sign("agent.register", inMarket("agent_id", "guest", "agent_type", "PAT", "public_key", key.String(), "owner", guest.owner()), "")
	}
	r.want(pci.RejectInvariantFailed, register(fsmtest.Key("another").Public()))
	r.want(pci.Success, register(guest.agent.Key.Public()))
	r.want(pci.RejectInvariantFailed, register(guest.agent.Key.Public()))
	r.want(pci.Success, guest.grant(100*credit))
	r.want(pci.Success, guest.issue("gpu", 1, 5*credit))
	r.want(pci.Success, useGPU(guest, head))
}

// TestRefusalsNameValueAndLimit: whoever is refused for an amount learns both numbers, and can correct it at the next
// try.
func TestRefusalsNameValueAndLimit(t *testing.T) {
	r := newRig(t, fsmtest.New(1, 3, fsmtest.Market))
	a, b := r.trader("alice"), r.trader("bob")
	r.want(pci.Success, a.grant(1000*credit))
	r.want(pci.Success, b.grant(10*credit))
	r.want(pci.Success, a.issue("gpu", 4, 14*credit))
	claim := func(ihsan, snr float64) *pci.Envelope {
		return a.agent.Sign("session.open", open("s"), "", func(d *pci.Draft) { d.IhsanScore, d.SNRScore = ihsan, snr })
	}
	for _, c := range []struct {
		env  *pci.Envelope
		says string
	}{
		{claim(0.9, 0.95), "0.9 in metadata.ihsan_score, which is below the constitution's minimum of 0.95."},
		{claim(0.99, 0.8), "0.8 in metadata.snr_score, which is below the constitution's minimum of 0.85."},
		{b.issue("gpu", 61, 5*credit), "You requested 61 units, but only 60 are available."},
		{b.issue("gpu", 6, 5*credit), "This requires 12 credits, but only 10 are available."},
		{b.buy(0, 14*credit, 5*credit), "This requires 14 credits, but only 10 are available."},
		{b.sign("market.pay", "to", "x", "amount_micro", 11*credit), "This requires 11 credits, but only 10 are available."},
		{b.grant(1_000_000 * credit), "This requires 1000000 credits, but only 998998 are available."},
		{b.buy(0, 9*credit, 5*credit), "The purchase costs 14 credits, but your limit is 9."},
		{b.buyPart(0, 5), "You requested 5 units, but the license has only 4."},
		{a.issue("gpu", 44, credit), "The Gini coefficient would be 0.375, but the limit is 0.35."},
	} {
		if got := r.submit(c.env)[0]; !strings.Contains(got.Message(), c.says) {
			t.Errorf("%s: %s, want %q", c.env.Payload.Action, got.Message(), c.says)
		}
	}

	r.want(pci.Success, b.issue("gpu", 1, 2*credit))
}
