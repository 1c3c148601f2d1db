package federation_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/protocol/federation"
)

func TestCheckSuccessor(t *testing.T) {
	fed := fsmtest.New(2, 1)
	was := fed.Document
	for _, c := range []struct {
		name    string
		change  func(*federation.Document)
		wantErr string // "": it may follow
	}{
		{"nothing but the version", func(*federation.Document) {}, ""},
		{"another constitution", fsmtest.Stricter, ""},
		{
			"another operator",
			func(d *federation.Document) { d.Regions[1].Operators = []federation.Key{fsmtest.Key("x").Public()} }, "",
		},
		{
			"another address",
			func(d *federation.Document) { d.Regions[0].Voters[0].Addresses = []string{"/ip4/192.0.2.1/tcp/1"} }, "",
		},
		{"another name", func(d *federation.Document) { d.Name = "other" }, `federation "other"`},
		{"the same version", func(d *federation.Document) { d.Version = 1 }, "must be 2"},
		{"a version too far", func(d *federation.Document) { d.Version = 3 }, "must be 2"},
		{"a region less", func(d *federation.Document) { d.Regions = d.Regions[:1] }, ""},
		{"a region more", func(d *federation.Document) { d.Regions = append(d.Regions, newRegion("c", 2)) }, ""},
		{
			"another region, with a wrong generation",
			func(d *federation.Document) { d.Regions = append(d.Regions, newRegion("c", 0)) },
			"its generation must be 2",
		},
		{
			"two regions more",
			func(d *federation.Document) { d.Regions = append(d.Regions, newRegion("c", 2), newRegion("d", 2)) },
			"one region",
		},
		{
			"one region added and one removed", func(d *federation.Document) { d.Regions[1] = newRegion("c", 2) },
			"one region",
		},
		{"a region replaced", func(d *federation.Document) { d.Regions[1] = newRegion("b", 2) }, ""},
		{"a region replaced, with an old key", func(d *federation.Document) {
			key := d.Regions[1].LogKey
			d.Regions[1] = newRegion("b", 2)
			d.Regions[1].LogKey = key
		}, "new keys are required"},
		{"another document before it", func(d *federation.Document) { d.Previous[0]++ }, "amend the active document"},
		{"new keys for a region", func(d *federation.Document) {
			d.SetKeys(&d.Regions[1], fsmtest.Key("x").Public(), fsmtest.Key("y").Public())
		}, ""},
		{"new keys for two regions", func(d *federation.Document) {
			d.SetKeys(&d.Regions[0], fsmtest.Key("v").Public(), fsmtest.Key("w").Public())
			d.SetKeys(&d.Regions[1], fsmtest.Key("x").Public(), fsmtest.Key("y").Public())
		}, "one region"},
		{"new keys and a region removed", func(d *federation.Document) {
			d.SetKeys(&d.Regions[0], fsmtest.Key("v").Public(), fsmtest.Key("w").Public())
			d.Regions = d.Regions[:1]
		}, "one region"},
		{"new keys without the former one", func(d *federation.Document) {
			d.SetKeys(&d.Regions[1], fsmtest.Key("x").Public(), fsmtest.Key("y").Public())
			d.Regions[1].FormerLogKeys = nil
		}, "former_log_keys"},
		{"a former key that it never had", func(d *federation.Document) {
			d.Regions[1].FormerLogKeys = []federation.FormerKey{{Key: fsmtest.Key("x").Public(), Until: 1}}
		}, "former_log_keys"},
		{
			"another log key", func(d *federation.Document) { d.Regions[1].LogKey = fsmtest.Key("x").Public() },
			"log_key",
		},
		{
			"another cosign key", func(d *federation.Document) { d.Regions[1].CosignKey = fsmtest.Key("x").Public() },
			"cosign_key",
		},
		{
			"another voter's key",
			func(d *federation.Document) { d.Regions[1].Voters[0].NodeKey = fsmtest.Key("x").Public() },
			"initial voters",
		},
		{"another voter's name", func(d *federation.Document) { d.Regions[1].Voters[0].Name = "x" }, "initial voters"},
	} {
		err := was.CheckSuccessor(fed.Next(c.change).Document)
		if (err == nil) != (c.wantErr == "") || err != nil && !strings.Contains(err.Error(), c.wantErr) {
			t.Errorf("%s: %v, want %q", c.name, err, c.wantErr)
		}
	}
}

// newRegion returns a region with one voter and its own keys.
func newRegion(name string, generation int64) federation.Region {
	key := func(role string) federation.Key { return fsmtest.Key("new-" + name + role).Public() }
	return federation.Region{
		Name:       name,
		Generation: generation,
		LogKey:     key("log"),
		CosignKey:  key("cosign"),
		Operators:  []federation.Key{key("operator")},
		Voters:     []federation.Voter{{Name: name + "-new", NodeKey: key("node")}},
	}
}

func TestCheckRelated(t *testing.T) {
	fed := fsmtest.New(2, 1)
	own := fed.Document
	later := fed.Next(fsmtest.Stricter)
	rekeyed := later.Next(func(d *federation.Document) {
		d.SetKeys(&d.Regions[0], fsmtest.Key("x").Public(), fsmtest.Key("y").Public())
	})
	third := rekeyed.Next(fsmtest.Stricter)
	for _, d := range []*federation.Document{own, later.Document, third.Document} {
		if err := rekeyed.Document.CheckRelated(d, "a"); err != nil {
			t.Errorf("a document with new keys, and version %d: %v", d.Version, err)
		}
		if err := d.CheckRelated(rekeyed.Document, "a"); err != nil {
			t.Errorf("version %d, and a document with new keys: %v", d.Version, err)
		}
	}

	a := &third.Document.Regions[0]
	if a.LogKeyAt(1) != own.Regions[0].LogKey || a.LogKeyAt(2) != own.Regions[0].LogKey || a.LogKeyAt(3) != a.LogKey || a.KeysSince() != 3 {
		t.Errorf("the keys of region a: %+v, since version %d", a.FormerLogKeys, a.KeysSince())
	}

	for _, c := range []struct {
		name    string
		other   *federation.Document
		region  string
		wantErr string
	}{
		{"itself", own, "a", ""},
		{"a later one", later.Document, "a", ""},
		{"another of its version", fsmtest.New(2, 1, fsmtest.OpenRegistration).Document, "a", "version 1 has digest"},
		{
			"another federation's", fsmtest.New(2, 1, func(d *federation.Document) { d.Name = "other" }).Document, "a",
			`federation "other"`,
		},
		{
			"other keys of the region",
			fed.Next(func(d *federation.Document) { d.Regions[0].LogKey = fsmtest.Key("x").Public() }).Document, "a",
			`keys for region "a" differ`,
		},
		{
			"other keys of another region",
			fed.Next(func(d *federation.Document) { d.Regions[0].LogKey = fsmtest.Key("x").Public() }).Document, "b",
			"",
		},
		{"no such region", own, "z", `no region "z"`},
	} {
		err := own.CheckRelated(c.other, c.region)
		if (err == nil) != (c.wantErr == "") || err != nil && !strings.Contains(err.Error(), c.wantErr) {
			t.Errorf("%s: %v, want %q", c.name, err, c.wantErr)
		}
	}

	if own.Digest() != federation.DigestOf(own.Canonical()) || own.Digest() == federation.DigestOf(append(own.Canonical(), '\n')) {
		t.Error("the digest is not that of the canonical form, or of more than that")
	}
}

// TestCheckRecovery checks that the only region needs new keys and a new generation after a recovery. Its ledger may
// differ from the earlier one, so no key that signed the earlier one may remain.
func TestCheckRecovery(t *testing.T) {
	was := fsmtest.New(1, 3).Document
	for want, change := range map[string]func(d *federation.Document, r *federation.Region){
		"<nil>": func(*federation.Document, *federation.Region) {},
		"only region": func(d *federation.Document, r *federation.Region) {
			d.Regions = append(d.Regions, *r)
		},
		"must have that generation": func(_ *federation.Document, r *federation.Region) { r.Generation = 0 },
		"reuses a key": func(_ *federation.Document, r *federation.Region) {
			r.LogKey = was.Regions[0].LogKey
		},
		"new keys are required": func(_ *federation.Document, r *federation.Region) {
			r.CosignKey = was.Regions[0].CosignKey
		},
		"sets keeps": func(_ *federation.Document, r *federation.Region) { r.Keeps.Entries = 1 },
		"cannot have former_log_keys": func(_ *federation.Document, r *federation.Region) {
			r.FormerLogKeys = make([]federation.FormerKey, 1)
		},
	} {
		next, r := *was, was.Regions[0]
		next.Version, next.Previous = was.Version+1, was.Digest()
		r.Generation, r.LogKey, r.CosignKey = next.Version, fsmtest.Key("new log").Public(), fsmtest.Key("new cosign").Public()
		next.Regions = []federation.Region{r}
		change(&next, &next.Regions[0])
		if err := was.CheckRecovery(&next); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func TestSuccessor_KeepsRecordOfRestart(t *testing.T) {
	restarted := fsmtest.New(2, 1).Without("b").Document
	recovery := func(d *federation.Document) {
		d.Regions[0].Generation = d.Version
		d.Regions[0].LogKey = fsmtest.Key("log").Public()
		d.Regions[0].CosignKey = fsmtest.Key("cosign").Public()
	}

	for name, c := range map[string]struct {
		change func(*federation.Document)
		check  func(*federation.Document) error
	}{
		"an amendment": {fsmtest.Stricter, restarted.CheckSuccessor},
		"a recovery":   {recovery, restarted.CheckRecovery},
	} {
		next := restarted.Next()
		c.change(next)
		if err := c.check(next); err != nil || next.LastRestart != 2 {
			t.Errorf("%s has last_restart %d and the error %v, want 2 and none", name, next.LastRestart, err)
		}

		next.LastRestart = 0
		if c.check(next) == nil {
			t.Errorf("%s that drops last_restart was accepted", name)
		}
	}
}
