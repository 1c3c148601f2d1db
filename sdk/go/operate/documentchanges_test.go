package operate

import (
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

// TestRegionChanges: whoever approves a document learns that a region has new keys, and how much of its ledger may be
// lost.
func TestRegionChanges(t *testing.T) {
	of := func(r federation.Region) *federation.Document {
		r.Name = "eu"
		return &federation.Document{Regions: []federation.Region{r}}
	}
	for want, next := range map[string]federation.Region{
		"eu: rotates its keys": {CosignKey: federation.Key{1}},
		"eu: rejoins with new keys and a new ledger, and drops all entries up to the adoption; may change or drop 90 known entries, of which 85 are attested or have this region's vote": {Generation: 2},
		"eu: rejoins with new keys and the first 90 entries of its ledger": {
			Generation: 2,
			Keeps:      federation.LedgerPrefix{Entries: 90},
		},
		"eu: rejoins with new keys and the first 70 entries of its ledger; may change or drop 20 known entries, of which 15 are attested or have this region's vote": {
			Generation: 2, Keeps: federation.LedgerPrefix{Entries: 70},
		},
	} {
		if next.Generation > 0 {
			want += "; your voters will set aside their mirror of it and keep it for their retention period"
		}
		if got := DescribeRegionChanges(of(federation.Region{}), of(next), map[string]Mirror{"eu": {Entries: 90, Attested: 85}}); !slices.Equal(got, []string{want}) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestReadmission_WarnsOfRunningRegionAndMissingVotes(t *testing.T) {
	current := &federation.Document{Version: 1, Regions: make([]federation.Region, 4)}
	next := &federation.Document{
		Version: 2,
		Regions: []federation.Region{{Name: "eu", Generation: 2, Keeps: federation.LedgerPrefix{Entries: 7}}},
	}
	atUS := func(eu, af wire.RegionStatus) wire.Status {
		eu.Region, af.Region = "eu", "af"
		return wire.Status{Region: "us", Readmissions: []string{"eu"}, Regions: []wire.RegionStatus{af, eu}}
	}

	up := wire.RegionStatus{Following: true}
	forked := wire.RegionStatus{Blamed: "fork"}
	down := wire.RegionStatus{Silent: true}
	recovered := wire.RegionStatus{Recovered: true}
	recoveredEU := wire.Status{
		Region:   "eu",
		Recovery: &wire.RecoveryStatus{NeedsReadmission: true},
		Regions:  []wire.RegionStatus{{Region: "af", Evidence: true}},
	}

	says := func(got, want string) bool { return strings.Contains(got, want) && (got == "") == (want == "") }
	for name, c := range map[string]struct {
		status           wire.Status
		warning, blocked string
	}{
		"a lost region":                  {atUS(down, up), "", ""},
		"recovered with its node key":    {atUS(recovered, up), "", ""},
		"one of two from an older disk":  {atUS(forked, recovered), "", "af and eu cannot vote"},
		"two recoveries":                 {atUS(down, recovered), "", "3 of 4 regions, and af and eu cannot vote"},
		"a thief's request":              {atUS(up, recovered), "region eu is still running", ""},
		"a thief's request, in eu":       {wire.Status{Region: "eu"}, "YOUR OWN REGION eu", ""},
		"a recovery and evidence, in eu": {recoveredEU, "", "af and eu cannot vote"},
	} {
		if got := ReadmissionWarning(next, &c.status); !says(got, c.warning) {
			t.Errorf("%s: the warning is %q, want %q", name, got, c.warning)
		}
		if got := DescribeMissingVotes(current, &c.status); !says(got, c.blocked) {
			t.Errorf("%s: VotesMissing returns %q, want %q", name, got, c.blocked)
		}
	}
}

func TestDiffConstitutions_ListsOnlyWhatChanges(t *testing.T) {
	parse := func(text string) *federation.Document {
		rules, err := constitution.Parse([]byte("version: 1\n" + text))
		if err != nil {
			t.Fatal(err)
		}
		return &federation.Document{Constitution: *rules}
	}

	const a, b = "{name: a, ask: {tool: x}}", "{name: b, deny: {tool: y}}"
	current := parse("rules: [" + a + ", " + b + "]")
	for text, want := range map[string][]string{
		"rules: [" + a + ", " + b + "]": nil,
		"rules: [" + b + "]":            {`- rules: {"ask":{"tool":["x"]},"name":"a"}`},
		"rules: [" + a + ", " + b + "]\nlimits: {history_days: 2}\ntools: {x: {does: pays}}": {
			"- limits.history_days: 30", "+ limits.history_days: 2", `+ tools.x: {"does":"pays"}`,
		},
	} {
		check.Equal(t, DiffConstitutions(current, parse(text)), want)
	}

	// The order of rules matters, so a move is a removal and an addition.
	check.Equal(t, len(DiffConstitutions(current, parse("rules: ["+b+", "+a+"]"))), 2)
}
