// Package frozen_test checks that this build reads what bizra 0.1.0 wrote. See test/testdata/v0.1.0/README.md.
package frozen_test

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"io/fs"
	"math"
	"os"
	"slices"
	"testing"

	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/verify"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/corpus"
)

const corpusDigest = "24b01937e1141a762037a1b52fb543ae4d7c8785c9e0a6c16c8173c4b5f9446c"

// expected is what 0.1.0 reported about the federation.
type expected struct {
	Payments []struct {
		File, Key string
		Arguments json.RawMessage
	}
	ProofDigests []string `json:"proof_digests"`
	Ledger       corpus.Ledger
	PrunedLedger corpus.Ledger `json:"pruned_ledger"`
}

func readExpected(t *testing.T) (want expected) {
	t.Helper()
	check.NoError(t, json.Unmarshal(corpus.Read(t, "expected.json"), &want))
	return want
}

func TestCorpus_IsUnchanged(t *testing.T) {
	sum := sha256.New()
	files := os.DirFS(corpus.Path(t, "."))
	check.NoError(t, fs.WalkDir(files, ".", func(name string, file fs.DirEntry, err error) error {
		if err == nil && !file.IsDir() && name != "README.md" {
			fmt.Fprintf(sum, "%s %x\n", name, sha256.Sum256(corpus.Read(t, name)))
		}
		return err
	}))

	if got := hex.EncodeToString(sum.Sum(nil)); got != corpusDigest {
		t.Errorf("the corpus has the digest %s, want %s: restore it with git, and fix the code instead", got, corpusDigest)
	}
}

func TestProofs_KeepSignaturesAndDigests(t *testing.T) {
	const actionsInRelease = 40

	var digests []string
	actions := map[string]bool{}
	for line := range bytes.Lines(slices.Concat(corpus.Read(t, "proofs.jsonl"), corpus.Read(t, "more-proofs.jsonl"))) {
		proof, err := pci.Decode(line)
		check.NoError(t, err)
		check.NoError(t, proof.Verify())
		digests = append(digests, fmt.Sprintf("%x", proof.Digest()))

		if action.Of(proof.Payload.Action).Name != "" {
			actions[proof.Payload.Action] = true
		}
	}

	check.Equal(t, digests, slices.Concat(readExpected(t).ProofDigests, corpus.ReadReports(t).ProofDigests))
	check.Equal(t, len(actions), actionsInRelease)
}

func TestBundles_PermitPaymentsWithSameKeys(t *testing.T) {
	trust := check.Must(verify.NewTrust(corpus.Read(t, "federation.json"), ""))
	for _, payment := range readExpected(t).Payments {
		t.Run(payment.File, func(t *testing.T) {
			call := verify.Expected{
				Region: "a", Agent: "shop", Tool: "refund", Arguments: payment.Arguments, MaxAge: math.MaxInt64,
			}
			key, err := trust.RequireProof(corpus.Read(t, "bundles/"+payment.File), call)
			check.NoError(t, err)
			check.Equal(t, key, payment.Key)
		})
	}
}

func TestBundles_ProveVerdictAndResult(t *testing.T) {
	trust := check.Must(verify.NewTrust(corpus.Read(t, "federation.json"), ""))

	denied, err := trust.Verify(corpus.Read(t, "bundles/denied.json"))
	check.NoError(t, err)
	check.Equal(t, denied.Call.Verdict, outcome.Denied)

	finished, err := trust.Verify(corpus.Read(t, "bundles/with-result.json"))
	check.NoError(t, err)
	check.Equal(t, finished.Call.Result, "done")
}

func TestBundles_ProveApproverAndTree(t *testing.T) {
	trust := check.Must(verify.NewTrust(corpus.Read(t, "federation.json"), ""))

	approved, err := trust.Verify(corpus.Read(t, "bundles/approved.json"))
	check.NoError(t, err)
	check.Equal(t, approved.Approval.Person, "ada")

	fromTree, err := trust.VerifyOf(corpus.Read(t, "bundles/from-tree.json"), "dev/a > east > east/a")
	check.NoError(t, err)
	check.Equal(t, fromTree.Attested(), true)
}

// The policy extends the built-in rules, which may change. Its own rules must still mean what the region adopted.
func TestPolicy_KeepsItsRules(t *testing.T) {
	parsed, err := constitution.Parse(corpus.Read(t, "policy.yaml"))
	check.NoError(t, err)
	adopted := check.Must(federation.Parse(corpus.Read(t, "federation.json"))).Constitution

	for _, name := range []string{"payment", "daily-limit"} {
		digestIn := func(rules []effect.Rule) [sha256.Size]byte {
			i := slices.IndexFunc(rules, func(r effect.Rule) bool { return r.Name == name })
			if i < 0 {
				t.Fatalf("the rule %s is missing", name)
			}
			return constitution.RuleDigest(&rules[i])
		}
		check.Equal(t, digestIn(parsed.Rules), digestIn(adopted.Rules))
	}
	check.Equal(t, parsed.Tools["refund"], adopted.Tools["refund"])
}
