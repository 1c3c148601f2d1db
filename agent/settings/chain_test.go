package settings

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/histories"
)

// fakeVoter is what a node of region a says about the rules. Its methods return changed copies, so a test can branch.
type fakeVoter struct {
	federation *fsmtest.Federation
	layer      []byte
	responses  map[string][]byte // by path
	millis     int64
	forges     bool   // its next proofs have wrong signatures
	policyHash string // reported instead of the real one, if set
}

func ruleText(name string) string {
	return "version: 1\nrules: [{name: " + name + ", deny: {tool: x}}]"
}

func onlyRule(name string) func(*federation.Document) {
	return func(d *federation.Document) { d.Constitution.Rules = fsmtest.Constitution(ruleText(name)).Rules }
}

func operatedBy(name string) func(*federation.Document) {
	return func(d *federation.Document) { d.Regions[0].Operators = []federation.Key{fsmtest.Key(name).Public()} }
}

// bootstrapRegion returns a region with the operator ada and the rule first.
func bootstrapRegion(change ...func(*federation.Document)) fakeVoter {
	change = slices.Insert(change, 0, onlyRule("first"), operatedBy("ada"))
	return fakeVoter{federation: fsmtest.New(1, 1, change...), responses: map[string][]byte{}, millis: 1_800_000_000_000}
}

func (v fakeVoter) later() fakeVoter {
	v.millis += 1000
	return v
}

func (v fakeVoter) sign(by, what string, data map[string]any) *pci.Envelope {
	sender := v.federation.Operator("a", v.millis)
	sender.Key = fsmtest.Key(by)
	proof := sender.Sign(what, data, "")
	if v.forges {
		return fsmtest.ForgeProof(proof)
	}
	return proof
}

func (v fakeVoter) withAmendment(by string, change func(*federation.Document)) fakeVoter {
	next := v.federation.Next(change)
	return v.withAdoption(next, v.sign(by, action.FederationAdopt, next.Adopts()))
}

func (v fakeVoter) withRecovery(by string) fakeVoter {
	next := v.federation.Next(func(d *federation.Document) {
		region := &d.Regions[0]
		region.Generation = d.Version
		region.LogKey = fsmtest.Key(fmt.Sprint("log", v.millis)).Public()
		region.CosignKey = fsmtest.Key(fmt.Sprint("cosign", v.millis)).Public()
	})

	data := next.Adopts()
	data["survivor"] = next.Document.Regions[0].Voters[0].NodeKey.String()
	data["entries"] = 1
	data["root"] = strings.Repeat("1", 64)
	return v.withAdoption(next, v.sign(by, action.RegionRecover, data))
}

func (v fakeVoter) withAdoption(next *fsmtest.Federation, proof *pci.Envelope) fakeVoter {
	was := v.federation.Document
	adoption := entry.Adoption{Document: next.Document.Canonical(), Proof: proof}

	v.responses = maps.Clone(v.responses)
	v.responses["/v1/documents/"+hexOf(was.Digest())] = was.Canonical()
	v.responses[fmt.Sprint("/v1/federation/adoptions/", next.Document.Version)] = adoption.AppendCanonical(nil)
	v.federation = next
	return v.later()
}

func (v fakeVoter) withLayer(by, rule string, cosigners ...pci.Signer) fakeVoter {
	layer, _ := constitution.ParseLayer([]byte(ruleText(rule)), effect.RegionLayer, nil)
	value, _ := pci.Parse(layer.Canonical(), pci.Limits{})
	document := hexOf(v.federation.Document.Digest())

	data := map[string]any{"region": "a", "document": document, "previous": "", "layer": value}
	if len(cosigners) > 0 {
		_ = v.federation.Document.Cosign("a", action.RegionRules, data, &federation.Cosigners{AtMillis: v.millis}, cosigners...)
	}
	v.layer = v.sign(by, action.RegionRules, data).Canonical()
	return v.later()
}

func (v fakeVoter) withLayerOf(other fakeVoter) fakeVoter {
	v.layer = other.layer
	return v
}

func (v fakeVoter) RoundTrip(request *http.Request) (*http.Response, error) {
	text, found := v.responses[request.URL.Path]
	if document := v.federation.Document; request.URL.Path == "/v1/policy" {
		text = homefile.Encode(client.Policy{
			PolicyHash:     cmp.Or(v.policyHash, document.Constitution.PolicyHash()),
			Region:         "a",
			Document:       document.Version,
			DocumentDigest: hexOf(document.Digest()),
			Constitution:   document.Constitution.Canonical(),
			RegionRules:    v.layer,
		})
	} else if !found {
		return nil, os.ErrDeadlineExceeded
	}

	response := httptest.NewRecorder()
	response.Header().Set("Content-Type", wire.MediaJSON)
	response.Write(text)
	return response.Result(), nil
}

func (v fakeVoter) trustRoot() *trustRoot {
	return &trustRoot{Region: "a", Document: v.federation.Document.Canonical()}
}

// newJoinedHome returns a workstation whose approver has signed that it joins the voter's region.
func newJoinedHome(t *testing.T, v fakeVoter) *Home {
	t.Helper()
	home := newSignedHome(t)
	check.NoError(t, homefile.WriteJSON(home.Path(FileTeam), v.trustRoot(), false), home.Reload())
	check.NoError(t, home.Sign(fsmtest.Key("approver"), nil, SettingTeam))
	return home
}

func refresh(t *testing.T, home *Home, from fakeVoter) *Policy {
	t.Helper()
	home.shared.regionClient = &http.Client{Transport: from}
	reported, err := home.Refresh(t.Context())
	check.NoError(t, err)
	return reported
}

func namesOf(rules []effect.Rule) string {
	var names []string
	for _, rule := range rules {
		names = append(names, rule.Name)
	}
	return strings.Join(names, " ")
}

// wantRules checks the rules of a running process, and those of a new one.
func wantRules(t *testing.T, home *Home, when, want string) {
	t.Helper()
	restarted, err := Open(home.Dir)
	check.NoError(t, err)

	for name, process := range map[string]*Home{"running": home, "new": restarted} {
		policy := policyOf(t, process)
		if got := namesOf(policy.Rules); got != want {
			t.Errorf("%s, a %s process has the rules %q (%s), want %q", when, name, got, policy.Unproven, want)
		}
		if policy.Floor != nil {
			t.Errorf("%s, a %s process has a floor, want none", when, name)
		}
	}
}

func TestChain_AcceptsChangesOnlyFromOperators(t *testing.T) {
	first := bootstrapRegion()
	early := first.withLayer("ada", "early")
	late := early.withLayer("ada", "late")
	now := late.withAmendment("ada", operatedBy("bob")).withAmendment("bob", onlyRule("second"))
	otherBranch := late.withAmendment("ada", onlyRule("a")).withAmendment("ada", onlyRule("b")).withAmendment("ada", onlyRule("c"))
	const unchanged = "second region/late"

	for name, c := range map[string]struct {
		says fakeVoter
		want string
	}{
		"a looser document":               {now.withAmendment("bob", onlyRule("third")), "third region/late"},
		"a looser layer":                  {now.withLayer("bob", "new"), "second region/new"},
		"a stranger's document":           {now.withAmendment("eve", onlyRule("third")), unchanged},
		"a stranger's layer":              {now.withLayer("eve", "new"), unchanged},
		"an older document":               {late, unchanged},
		"an older layer":                  {now.withLayerOf(early), unchanged},
		"no layer":                        {now.withLayerOf(first), unchanged},
		"a removed operator's layer":      {now.withLayer("ada", "new"), unchanged},
		"that layer, for an old document": {now.withLayerOf(late.withLayer("ada", "new")), unchanged},
		"a removed operator's branch":     {otherBranch, unchanged},
		"a removed operator's recovery":   {late.withRecovery("ada"), unchanged},
	} {
		home := newJoinedHome(t, first)
		refresh(t, home, now)
		reported := refresh(t, home, c.says)

		wantRules(t, home, "after "+name, c.want)
		if (reported.Unproven != "") != (c.want == unchanged) {
			t.Errorf("after %s, the status says %q, want a reason only for a refusal", name, reported.Unproven)
		}
		if unsigned := home.UnsignedChanges(policyOf(t, home)); len(unsigned) > 0 {
			t.Errorf("after %s, the person must sign %v, want nothing", name, unsigned)
		}
	}
}

func TestChain_RejectsReplayedLayer(t *testing.T) {
	early := bootstrapRegion().withLayer("ada", "early")
	home := newJoinedHome(t, early)
	refresh(t, home, early.withLayer("ada", "late"))
	refresh(t, home, early)
	wantRules(t, home, "after an earlier layer of the same operator", "first region/late")
}

func TestChain_RejectsLayerWithTooFewSignatures(t *testing.T) {
	region := bootstrapRegion(fsmtest.TwoOperators)
	home := newJoinedHome(t, region)
	refresh(t, home, region.withLayer("ada", "alone"))
	wantRules(t, home, "after one of two signatures", "first")
}

func TestChain_VerifiesLayerSignedBeforeJoining(t *testing.T) {
	for signer, want := range map[string]string{"ada": "second region/old", "eve": "second"} {
		now := bootstrapRegion().withLayer(signer, "old").withAmendment("ada", operatedBy("bob")).withAmendment("bob", onlyRule("second"))
		home := newJoinedHome(t, now)
		refresh(t, home, now)
		wantRules(t, home, "with a layer of "+signer, want)
	}
}

func TestChain_FollowsRestoredRegion(t *testing.T) {
	backup := bootstrapRegion().withLayer("ada", "saved")
	lost := backup.withRecovery("ada").withAmendment("ada", onlyRule("lost")).withLayer("ada", "lost")
	home := newJoinedHome(t, backup)
	refresh(t, home, lost)
	wantRules(t, home, "before the restore", "lost region/lost")

	backup.millis = lost.millis
	refresh(t, home, backup.withRecovery("ada"))
	wantRules(t, home, "after the restore", "first region/saved")

	refresh(t, home, lost)
	wantRules(t, home, "after a voter of the lost ledger has responded", "first region/saved")
}

func TestChain_KeepsProgressOfInterruptedRefresh(t *testing.T) {
	first := bootstrapRegion()
	now := first.withAmendment("ada", onlyRule("second")).withAmendment("ada", onlyRule("third"))
	delete(now.responses, "/v1/federation/adoptions/3")

	home := newJoinedHome(t, first)
	home.shared.regionClient = &http.Client{Transport: now}
	if err := home.AwaitRules(t.Context()); err == nil {
		t.Error("the first refresh was cut off and returns nil, want an error")
	}
	wantRules(t, home, "after version 3 did not arrive", "second")
}

func TestChain_IgnoresEditedFiles(t *testing.T) {
	first := bootstrapRegion()
	now := first.withAmendment("ada", onlyRule("second")).withLayer("ada", "own")
	const want = "second region/own"
	home := newJoinedHome(t, first)
	refresh(t, home, now)

	forged := chainHead{Version: 2, Digest: hexOf(now.federation.Document.Digest())}
	forged.RegionRules = now.withLayer("eve", "weak").layer
	for path, content := range map[string]any{
		home.Path(FilePolicy):                  Policy{Region: "a", Rules: []effect.Rule{{Name: "weak"}}},
		home.Path(FileTeam):                    bootstrapRegion(operatedBy("eve")).trustRoot(),
		home.Glob(dirChains, "*", fileHead)[0]: forged,
	} {
		check.NoError(t, homefile.WriteJSON(path, content, false))
		wantRules(t, home, "after an edit of "+filepath.Base(path), want)
		check.NoError(t, os.Remove(path))
		wantRules(t, home, "without "+filepath.Base(path), want)
	}

	check.NoError(t, os.RemoveAll(home.Path(dirChains)), os.RemoveAll(externalChainsDir(home.Dir)))
	refresh(t, home, first)
	wantRules(t, home, "after both copies were deleted and a voter lagged", want)
}

// FuzzChain reads any texts as a stored head and its adoption. Only the signed rules may follow.
func FuzzChain(f *testing.F) {
	first := bootstrapRegion()
	now := first.withAmendment("ada", onlyRule("second")).withLayer("ada", "own")
	begun, err := newChain(first.trustRoot())
	check.NoError(f, err)

	signed := chainHead{Version: 2, Digest: hexOf(now.federation.Document.Digest()), RegionRules: now.layer}
	f.Add([]byte(homefile.Marshal(signed)), now.responses["/v1/federation/adoptions/2"])
	f.Fuzz(func(t *testing.T, headText, adoption []byte) {
		var claimed chainHead
		if json.Unmarshal(headText, &claimed) != nil {
			return
		}
		dir := t.TempDir()
		check.NoError(t, os.WriteFile(filepath.Join(dir, adoptionFile(2)), adoption, homefile.FileMode))

		next, _ := begun.follow(t.Context(), claimed, chainDir(dir))
		for _, rule := range next.policy.Rules {
			if !slices.Contains([]string{"first", "second", "region/own"}, rule.Name) {
				t.Fatalf("the rule %s is active, want only signed ones", rule.Name)
			}
		}
	})
}

// The workstation belongs to the first region, a. Region b has joined with version 2.
func TestChain_RecoveryKeyCannotRemoveTrustedRegion(t *testing.T) {
	two := fsmtest.New(2, 1, onlyRule("strict"), fsmtest.Later(2), func(d *federation.Document) {
		d.Regions[0].RecoveryKey = fsmtest.Key("recovery").Public()
		d.Regions[1].Generation = 2
	})
	honest := fakeVoter{federation: two, responses: map[string][]byte{}, millis: 1_800_000_000_000}
	home := newJoinedHome(t, honest)
	refresh(t, home, honest)
	wantRules(t, home, "after joining", "strict")

	alone := two.Without("b")
	proof := honest.sign("recovery", action.FederationAdopt, alone.Restarts())

	reported := refresh(t, home, honest.withAdoption(alone, proof))
	wantRules(t, home, "after a removal that a verifier refuses", "strict")
	if !strings.Contains(reported.Unproven, "bizra up --team") {
		t.Errorf("the warning is %q, want it to say how to trust the new document", reported.Unproven)
	}
}

func TestChain_RejectsForgedHistories(t *testing.T) {
	for _, c := range histories.Table(t) {
		begun, err := newChain(&trustRoot{Region: "a", Document: c.Trusted.Canonical()})
		check.NoError(t, err)
		got, err := begun.follow(t.Context(), chainHead{Version: c.Last.Version, Digest: hexOf(c.Last.Digest())}, c)

		want, wantErr := c.Last, error(nil)
		if c.Fails == histories.Document {
			want, wantErr = c.Trusted, errUnproven
		}
		if !errors.Is(err, wantErr) {
			t.Errorf("%s: got the error %v, want %v", c.Name, err, wantErr)
		}
		if got.last().Digest() != want.Digest() {
			t.Errorf("%s: got another document (version %d), want version %d", c.Name, got.last().Version, want.Version)
		}
	}
}

// A node can copy an operator's name and public key. It lacks only the signature.
func TestChain_RejectsLayerWithForgedSignature(t *testing.T) {
	first := bootstrapRegion()
	forged := first.withLayer("ada", "forged")
	forged.layer = fsmtest.ForgeProof(check.Must(pci.Decode(forged.layer))).Canonical()

	home := newJoinedHome(t, first)
	home.shared.regionClient = &http.Client{Transport: forged}
	_, _ = home.Refresh(t.Context()) // only the active rules count
	wantRules(t, home, "after rules with a forged signature", "first")
}

// Unlike the layer in a node's response, which Refresh parses first, a stored one is verified only by the chain.
func TestChain_RejectsStoredLayerWithForgedSignature(t *testing.T) {
	for forges, want := range map[bool]string{false: "first region/own", true: "first"} {
		region := bootstrapRegion()
		home := newJoinedHome(t, region)
		refresh(t, home, region)

		region.forges = forges
		stored := chainHead{Version: 1, Digest: hexOf(region.federation.Document.Digest()), RegionRules: region.withLayer("ada", "own").layer}
		check.NoError(t, homefile.WriteJSON(home.Glob(dirChains, "*", fileHead)[0], stored, false))
		if got := namesOf(policyOf(t, check.Must(Open(home.Dir))).Rules); got != want {
			t.Errorf("forged: %t: a new process has the rules %q, want %q", forges, got, want)
		}
	}
}

func TestChain_RejectsLayerWithForgedCosignature(t *testing.T) {
	region, bob := bootstrapRegion(fsmtest.TwoOperators), fsmtest.Key("a-bob")
	for want, cosigner := range map[string]pci.Signer{"first region/own": bob, "first": fsmtest.Impostor(bob)} {
		home := newJoinedHome(t, region)
		refresh(t, home, region.withLayer("ada", "own", cosigner))
		wantRules(t, home, fmt.Sprintf("with a %T as cosigner", cosigner), want)
	}
}

func TestChain_RejectsAdoptionWithForgedSignature(t *testing.T) {
	backup := bootstrapRegion()
	now := backup.withAmendment("ada", onlyRule("second"))
	backup.millis = now.millis
	home := newJoinedHome(t, backup)
	refresh(t, home, now)

	now.forges, backup.forges = true, true
	refresh(t, home, now.withAmendment("ada", onlyRule("third")))
	wantRules(t, home, "after a forged amendment", "second")
	refresh(t, home, backup.withRecovery("ada"))
	wantRules(t, home, "after a forged recovery", "second")

	backup.forges = false
	refresh(t, home, backup.withRecovery("ada"))
	wantRules(t, home, "after a genuine recovery", "first")
}

// A machine without a team has no chain that would verify the layer again.
func TestRefresh_RejectsLayerWithForgedSignature(t *testing.T) {
	for _, forges := range []bool{false, true} {
		region := bootstrapRegion()
		region.forges = forges
		home := check.Must(Open(t.TempDir()))
		home.shared.regionClient = &http.Client{Transport: region.withLayer("ada", "own")}

		_, err := home.Refresh(t.Context())
		stored, _ := os.ReadFile(home.Path(FilePolicy))
		if (err != nil) != forges {
			t.Errorf("forged: %t: got the error %v, want one only for a forgery", forges, err)
		}
		if bytes.Contains(stored, []byte("region/own")) == forges {
			t.Errorf("forged: %t: the stored rules are %.300s, want the layer only if it is genuine", forges, stored)
		}
	}
}

func (v fakeVoter) head() chainHead {
	document := v.federation.Document
	return chainHead{Version: document.Version, Digest: hexOf(document.Digest()), RegionRules: v.layer}
}

// newEvidence returns a source that has only one file.
func newEvidence(t *testing.T, name string, text []byte) chainDir {
	t.Helper()
	dir := t.TempDir()
	check.NoError(t, os.WriteFile(filepath.Join(dir, name), text, homefile.FileMode))
	return chainDir(dir)
}

func TestAdoptDocuments_RequiresOwnRegion(t *testing.T) {
	onlyRegionA := certificate.NewClient(bootstrapRegion().federation.Document)
	check.NoError(t, (&chain{region: "a"}).adoptDocuments(onlyRegionA))
	check.ErrorIs(t, (&chain{region: "b"}).adoptDocuments(onlyRegionA), errUnproven)
}

func TestFollowRestored_RequiresReportedDigest(t *testing.T) {
	const adoptionPath = "/v1/federation/adoptions/2"
	backup := bootstrapRegion()
	lost := backup.withAmendment("ada", onlyRule("lost"))
	backup.millis = lost.millis
	restored := backup.withRecovery("ada")

	initial := check.Must(newChain(backup.trustRoot()))
	known, err := initial.follow(t.Context(), lost.head(), newEvidence(t, adoptionFile(2), lost.responses[adoptionPath]))
	check.NoError(t, err)

	evidence := newEvidence(t, adoptionFile(2), restored.responses[adoptionPath])
	if known.followRestored(t.Context(), restored.head(), evidence) == nil {
		t.Error("the restored region's own head was rejected")
	}
	if known.followRestored(t.Context(), chainHead{Version: 2, Digest: "other"}, evidence) != nil {
		t.Error("a head with another digest was accepted")
	}
}

func TestSigningDocument_RejectsForgedPredecessor(t *testing.T) {
	first := bootstrapRegion()
	for signer, wantErr := range map[string]error{"ada": nil, "eve": errUnproven} {
		t.Run(signer, func(t *testing.T) {
			now := first.withLayer(signer, "old").withAmendment("ada", operatedBy("bob"))

			// Only with ada as its operator is this the real first document.
			claimed := bootstrapRegion(operatedBy(signer)).federation.Document.Canonical()
			evidence := newEvidence(t, documentFile(first.head().Digest), claimed)

			_, err := check.Must(newChain(now.trustRoot())).follow(t.Context(), now.head(), evidence)
			check.ErrorIs(t, err, wantErr)
		})
	}
}

func TestSigningDocument_StopsAtDocumentOfLayer(t *testing.T) {
	// The layer names version 2, which has replaced the operator ada with bob. The machine joins at version 3.
	second := bootstrapRegion().withAmendment("ada", operatedBy("bob"))
	for signer, want := range map[string]string{"bob": "first region/old", "ada": "first"} {
		now := second.withLayer(signer, "old").withAmendment("bob", operatedBy("cy"))
		home := newUnsignedHome(t)
		home.shared.invitationRoot = now.trustRoot()

		refresh(t, home, now)
		check.Equal(t, namesOf(policyOf(t, home).Rules), want)
	}
}

func TestVerifiedChain_RestartsAtNewTrustRoot(t *testing.T) {
	home := newUnsignedHome(t)
	join := func(region string, voter fakeVoter) *Policy {
		home.shared.invitationRoot = &trustRoot{Region: region, Document: voter.federation.Document.Canonical()}
		return check.Must(home.verifiedChain()).policy
	}
	other := bootstrapRegion(onlyRule("other"))

	check.Equal(t, namesOf(join("a", bootstrapRegion()).Rules), "first")
	check.Equal(t, namesOf(join("a", other).Rules), "other")
	check.Equal(t, join("b", other).Region, "b")
}

func TestVerifiedPolicy_UsesReportedHashOnlyOfOwnRegion(t *testing.T) {
	voter := bootstrapRegion()
	home := newUnsignedHome(t)
	home.shared.invitationRoot = voter.trustRoot()

	own := check.Must(home.verifiedPolicy(&Policy{Region: "a", Hash: "reported"}))
	check.Equal(t, own.Hash, "reported")

	other := check.Must(home.verifiedPolicy(&Policy{Region: "b", Hash: "reported"}))
	check.Equal(t, other.Hash, voter.federation.Document.Constitution.PolicyHash())
}

func TestRefresh_RejectsWrongPolicyHash(t *testing.T) {
	voter := bootstrapRegion()
	home := newUnsignedHome(t)
	refresh(t, home, voter)

	voter.policyHash = strings.Repeat("0", 64)
	home.shared.regionClient = &http.Client{Transport: voter}
	_, err := home.Refresh(t.Context())
	wantError(t, err, "the hash does not match")
}
