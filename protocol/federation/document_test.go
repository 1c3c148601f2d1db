package federation_test

import (
	"bytes"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/governance/market"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
)

func TestDocument_RoundTrip(t *testing.T) {
	d := fsmtest.New(4, 3).Document
	again, err := federation.Parse(d.Canonical())
	if err != nil || !bytes.Equal(again.Canonical(), d.Canonical()) || again.Digest() != d.Digest() {
		t.Fatalf("read again as %+v: %v", again, err)
	}

	var spaced bytes.Buffer
	if err := json.Indent(&spaced, d.Canonical(), "", "  "); err != nil {
		t.Fatal(err)
	}
	if again, err = federation.Parse(spaced.Bytes()); err != nil || again.Digest() != d.Digest() {
		t.Fatalf("spacing changes the digest: %v", err)
	}
}

// TestParse_ReadsMarket checks that a market does not raise the format.
func TestParse_ReadsMarket(t *testing.T) {
	for hasMarket, d := range map[bool]*federation.Document{
		false: fsmtest.New(2, 1).Document,
		true:  fsmtest.New(2, 1, fsmtest.Market).Document,
	} {
		text := string(d.Canonical())
		again, err := federation.Parse([]byte(text))
		if err != nil || again.Digest() != d.Digest() || !strings.Contains(text, `"format":1,`) || strings.Contains(text, "market") != hasMarket {
			t.Errorf("%s read again as %+v: %v", text, again, err)
		}
	}

	one, other := fsmtest.New(1, 1).Document, fsmtest.New(1, 1, fsmtest.Market).Document
	other.Regions[0].Market.UnitPrice[market.Storage] = 1
	if err := other.Check(); err == nil || !strings.Contains(err.Error(), "resources.storage has a price_micro but no capacity") {
		t.Errorf("a price without a capacity, which the canonical form would lose: %v", err)
	}

	other.Regions[0].Market.UnitPrice[market.Storage] = 0
	other.Version, other.Previous = 2, one.Digest()
	if err := one.CheckSuccessor(other); err != nil {
		t.Errorf("a market cannot come later: %v", err)
	}

	one.Version, one.Previous = 3, other.Digest()
	if err := other.CheckSuccessor(one); err == nil || !strings.Contains(err.Error(), "cannot be removed") {
		t.Errorf("a market can be taken away: %v", err)
	}
}

// TestQuorum_IsSafeAndLive checks that two quorums share an honest region if at most FaultsTolerated regions lie, and that the honest
// regions form a quorum.
func TestQuorum_IsSafeAndLive(t *testing.T) {
	for n := 1; n <= federation.RegionsMax; n++ {
		q, f := federation.Quorum(n), federation.FaultsTolerated(n)
		if 2*q-n <= f {
			t.Errorf("n=%d: quorums of %d need share no more than %d regions, and %d may lie", n, q, 2*q-n, f)
		}
		if n-f < q {
			t.Errorf("n=%d: with %d down there is no quorum of %d", n, f, q)
		}
		if 3*q <= 2*n {
			t.Errorf("n=%d: %d is not more than two thirds", n, q)
		}
	}
	for n, want := range map[int]int{1: 1, 3: 3, 4: 3, 6: 5, 100: 67} {
		if q := federation.Quorum(n); q != want {
			t.Errorf("quorum of %d is %d, want %d", n, q, want)
		}
	}
}

func TestParse_RejectsInvalidDocuments(t *testing.T) {
	change := func(f func(d *federation.Document)) string {
		d := fsmtest.New(2, 3).Document
		f(d)
		return string(d.Canonical())
	}

	good := string(fsmtest.New(2, 3).Document.Canonical())
	after := func(text, mark, with string) string {
		_, rest, found := strings.Cut(text, mark)
		if !found {
			t.Fatalf("no %q in %s", mark, text)
		}
		return with + rest
	}

	for _, c := range []struct{ name, text, wantErr string }{
		{"no JSON", "region: a", "REJECT_SCHEMA"},
		{"duplicate field", strings.Replace(good, `"format":1`, `"format":1,"format":1`, 1), "format"},
		{"unknown field", strings.Replace(good, `"format":1`, `"format":1,"more":1`, 1), "more"},
		{"single_owner false", strings.Replace(good, `"voters":`, `"single_owner":false,"voters":`, 1), "omitted if false"},
		{"newer format", strings.Replace(good, `"format":1`, `"format":3`, 1), "a newer version of bizra may be able to read it"},
		{"newer constitution", strings.Replace(good, `},"version":1}`, `},"version":9}`, 1), "a newer version of bizra may be able to read it"},
		{"older constitution", strings.Replace(good, `},"version":1}`, `},"version":0}`, 1), "supports versions 1 to 2"},
		{"no constitution", "{" + after(good, `},"format"`, `"format"`), "constitution is required"},
		{"constitution without a field", strings.Replace(good, `"snr_min":0.85,`, "", 1), "not in canonical form"},
		{"rule that cannot be", change(func(d *federation.Document) {
			d.Constitution.Rules = []effect.Rule{
				{Name: "r", Decision: effect.Deny, Match: effect.Match{Does: []effect.Verb{"paint"}}, Message: "m"},
			}
		}), "rules[0].deny"},
		{"too long", good + strings.Repeat(" ", federation.DocumentBytesMax), "REJECT_SCHEMA"},
		{"version 0", change(func(d *federation.Document) { d.Version = 0 }), "version 0"},
		{"name", change(func(d *federation.Document) { d.Name = "Test" }), "name"},
		{"no region", change(func(d *federation.Document) { d.Regions = nil }), "0 regions"},
		{
			"unsorted",
			change(func(d *federation.Document) { d.Regions[0], d.Regions[1] = d.Regions[1], d.Regions[0] }), "sorted",
		},
		{"region name", change(func(d *federation.Document) { d.Regions[0].Name = "A" }), "match"},
		{
			"key of two roles", change(func(d *federation.Document) { d.Regions[1].CosignKey = d.Regions[0].LogKey }),
			"one role",
		},
		{
			"operator of two regions",
			change(func(d *federation.Document) { d.Regions[1].Operators = d.Regions[0].Operators }), "one role",
		},
		{
			"voter of two regions",
			change(func(d *federation.Document) { d.Regions[1].Voters[0].NodeKey = d.Regions[0].Voters[0].NodeKey }),
			"one role",
		},
		{"empty key", change(func(d *federation.Document) { d.Regions[0].LogKey = federation.Key{} }), "empty"},
		{"no operator", change(func(d *federation.Document) { d.Regions[0].Operators = nil }), "operators"},
		{
			"two voters", change(func(d *federation.Document) { d.Regions[0].Voters = d.Regions[0].Voters[:2] }),
			"1, 3 or 5",
		},
		{"voter's name twice", change(func(d *federation.Document) { d.Regions[1].Voters[0].Name = "a-1" }), "duplicate name"},
		{
			"address",
			change(func(d *federation.Document) { d.Regions[0].Voters[0].Addresses = []string{"localhost:1"} }),
			"multiaddr",
		},
		{"address with /p2p", change(func(d *federation.Document) {
			d.Regions[0].Voters[0].Addresses = []string{
				"/ip4/127.0.0.1/tcp/1/p2p/12D3KooWGRUVh3Fvnv7aT9tJ9rXsBLLrGRzMMHRkzAhWJBTHe3Nf",
			}
		}), "omit /p2p"},
		{
			"ihsan above 1", change(func(d *federation.Document) { d.Constitution.Thresholds.IhsanMin = 1.5 }),
			"ihsan_min",
		},
		{
			"nonce window too short",
			change(func(d *federation.Document) { d.Constitution.Thresholds.NonceWindowMillis = 240_000 }),
			"nonce_window_ms",
		},
		{
			"market without credits",
			change(func(d *federation.Document) { fsmtest.Market(d); d.Regions[1].Market.Supply = 0 }),
			`region "b": market: supply_micro is 0`,
		},
		{
			"market with more credits than a JSON number can hold",
			change(func(d *federation.Document) { fsmtest.Market(d); d.Regions[0].Market.Supply = 1<<53 + 1 }),
			"supply_micro",
		},
		{
			"market of nothing",
			change(func(d *federation.Document) { d.Regions[0].Market = &market.Rules{Supply: market.Credit} }),
			"resources is empty",
		},
		{
			"capacity below 0",
			change(func(d *federation.Document) { fsmtest.Market(d); d.Regions[0].Market.Capacity[market.CPU] = -1 }),
			"Capacity of cpu is -1",
		},
		{
			"capacity 0", strings.Replace(change(fsmtest.Market), `"capacity":64`, `"capacity":0`, 1),
			"gpu.capacity is 0: omit resources",
		},
		{"price too high", change(func(d *federation.Document) {
			fsmtest.Market(d)
			d.Regions[0].Market.UnitPrice[market.GPU] = market.ValueMax + 1
		}), "UnitPrice of gpu"},
		{"unknown resource", strings.Replace(change(fsmtest.Market), `"gpu":{`, `"tpu":{`, 1), "tpu"},
		{
			"resource without a price", strings.Replace(change(fsmtest.Market), `,"price_micro":2000000`, ``, 1),
			"price_micro",
		},
	} {
		_, err := federation.Parse([]byte(c.text))
		if err == nil || !strings.Contains(err.Error(), c.wantErr) {
			t.Errorf("%s: got %v, want an error that says %q", c.name, err, c.wantErr)
		}
	}
}

func TestDocument_Limits(t *testing.T) {
	regions := func(n int) error {
		d := fsmtest.New(1, 1).Document
		one := d.Regions[0]
		d.Regions = nil
		for i := range n {
			r := one
			r.Name = fmt.Sprintf("r%03d", i)
			r.LogKey, r.CosignKey = fsmtest.Key(r.Name+"l").Public(), fsmtest.Key(r.Name+"c").Public()
			r.Operators = []federation.Key{fsmtest.Key(r.Name + "o").Public()}
			r.Voters = []federation.Voter{{Name: r.Name + "-1", NodeKey: fsmtest.Key(r.Name + "v").Public()}}
			d.Regions = append(d.Regions, r)
		}

		_, err := federation.Parse(d.Canonical())
		return err
	}
	if err := regions(federation.RegionsMax); err != nil {
		t.Errorf("%d regions: %v", federation.RegionsMax, err)
	}
	if err := regions(federation.RegionsMax + 1); err == nil {
		t.Errorf("%d regions are accepted", federation.RegionsMax+1)
	}
}

func FuzzParse(f *testing.F) {
	f.Add(fsmtest.New(1, 1).Document.Canonical())
	f.Add(fsmtest.New(2, 3, fsmtest.OpenRegistration).Document.Canonical())
	f.Add(fsmtest.New(1, 1, fsmtest.DefaultRules).Document.Canonical())
	f.Add(fsmtest.New(2, 1, fsmtest.Market).Document.Canonical())
	f.Fuzz(func(t *testing.T, b []byte) {
		d, err := federation.Parse(b)
		if err != nil {
			return
		}
		if v, err := pci.Parse(b, pci.Limits{BytesMax: federation.DocumentBytesMax, DepthMax: 16}); err != nil || string(v.AppendCanonical(nil)) != string(d.Canonical()) {
			t.Fatalf("%q is accepted, and its digest is that of another document, %s: %v", b, d.Canonical(), err)
		}

		again, err := federation.Parse(d.Canonical())
		if err != nil || again.Digest() != d.Digest() {
			t.Fatalf("accepted %q, but not its canonical form: %v", b, err)
		}
	})
}

// TestCanonical_CacheIsNotUsedByCopies compares the cached form with a computed one, and checks that changed copies do
// not use it.
func TestCanonical_CacheIsNotUsedByCopies(t *testing.T) {
	made := fsmtest.New(4, 3).Document
	text := made.Canonical()
	d, err := federation.Parse(text)
	if err != nil {
		t.Fatal(err)
	}
	if !bytes.Equal(d.Canonical(), text) || d.Digest() != made.Digest() || d.Digest() != federation.DigestOf(text) {
		t.Fatal("a parsed document has another form or digest than the text it was parsed from")
	}
	if !d.HasCanonicalForm(text) || d.HasCanonicalForm(append(bytes.Clone(text), ' ')) || made.HasCanonicalForm(text) {
		t.Fatal("Is holds for the canonical form of a parsed document, and for nothing else")
	}

	changed := *d
	changed.Version++
	if changed.Digest() == d.Digest() || bytes.Equal(changed.Canonical(), text) || changed.HasCanonicalForm(text) {
		t.Fatal("a changed copy of a document goes by the form of the original")
	}
}

func TestThresholds_AreComputedOncePerDocument(t *testing.T) {
	parsed, err := federation.Parse(fsmtest.New(1, 1, fsmtest.DefaultRules).Document.Canonical())
	if err != nil {
		t.Fatal(err)
	}

	changed := *parsed
	fsmtest.Stricter(&changed)
	for name, d := range map[string]*federation.Document{"the parsed document": parsed, "a changed copy": &changed} {
		if got, want := d.Thresholds(), d.Constitution.PCI(); got != want {
			t.Errorf("%s has the thresholds %+v, want %+v", name, got, want)
		}
		if got, want := d.CanonicalConstitution(), d.Constitution.Canonical(); !bytes.Equal(got, want) {
			t.Errorf("%s has the constitution %s, want %s", name, got, want)
		}
	}

	if allocations := testing.AllocsPerRun(10, func() { parsed.PolicyHash() }); allocations != 0 {
		t.Errorf("reading the policy hash takes %v allocations, want 0", allocations)
	}
}

func TestPreviousOf_ReturnsDigestOfPredecessor(t *testing.T) {
	first := fsmtest.New(1, 1).Document
	previous, err := federation.PreviousOf(first.Next().Canonical())
	if err != nil {
		t.Fatal(err)
	}
	if previous != first.Digest() {
		t.Errorf("the second version follows %x, want %x", previous, first.Digest())
	}

	if _, err := federation.PreviousOf(first.Canonical()); err == nil {
		t.Error("the first version has a predecessor, want an error")
	}
}

func TestParse_ExplainsInvalidHistoryAndLogins(t *testing.T) {
	type document = federation.Document
	type region = federation.Region
	key := federation.Key{1}

	for want, change := range map[string]func(*document, *region){
		"must set previous":               func(d *document, _ *region) { d.Previous = [32]byte{} },
		"last_removal must be at least 2": func(d *document, _ *region) { d.LastRemoval = 1 },
		"last_restart must be at least 2": func(d *document, _ *region) { d.LastRestart = 1 },
		"later than last_removal":         func(d *document, _ *region) { d.LastRestart = 2 },
		"later than its own version":      func(d *document, _ *region) { d.LastRemoval = 3 },
		"generation 1: must be":           func(_ *document, r *region) { r.Generation = 1 },
		"keeps must include":              func(_ *document, r *region) { r.Keeps.Entries = 1 },
		"the name must match":             func(_ *document, r *region) { r.Voters[0].Name = "A 1" },
		"former log key": func(_ *document, r *region) {
			r.FormerLogKeys = []federation.FormerKey{{Key: r.LogKey, Until: 1}}
		},
		"has two logins": func(_ *document, r *region) {
			r.Logins = []federation.Login{{Operator: key, Key: federation.Key{2}}, {Operator: key, Key: federation.Key{3}}}
		},
		"does not belong to an operator": func(_ *document, r *region) { r.Logins = []federation.Login{{Key: key}} },
		"login": func(_ *document, r *region) {
			r.Logins = []federation.Login{{Operator: r.Operators[0], Key: r.LogKey}}
		},
	} {
		d := *fsmtest.New(1, 1).Next(func(*document) {}).Document
		d.Regions = slices.Clone(d.Regions)
		d.Regions[0].Voters = slices.Clone(d.Regions[0].Voters)
		change(&d, &d.Regions[0])
		if _, err := federation.Parse(d.Canonical()); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}
