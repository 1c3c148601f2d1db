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
	"path/filepath"
	"slices"
	"testing"

	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/node/recovery"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/audit"
	"github.com/bizra/bizra/sdk/go/verify"
	"github.com/bizra/bizra/storage/backup"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/tarball"
)

const (
	corpusDir    = "../testdata/v0.1.0"
	corpusDigest = "24b01937e1141a762037a1b52fb543ae4d7c8785c9e0a6c16c8173c4b5f9446c"
)

type ledger struct {
	Entries     int64
	Root, State string
}

// expected is what 0.1.0 reported about the corpus.
type expected struct {
	Payments []struct {
		File, Key string
		Arguments json.RawMessage
	}
	ProofDigests []string `json:"proof_digests"`
	Ledger       ledger
	PrunedLedger ledger `json:"pruned_ledger"`
}

func read(name string) []byte { return check.Must(os.ReadFile(filepath.Join(corpusDir, name))) }

func readExpected(t *testing.T) (want expected) {
	t.Helper()
	check.NoError(t, json.Unmarshal(read("expected.json"), &want))
	return want
}

func TestCorpus_IsUnchanged(t *testing.T) {
	sum := sha256.New()
	check.NoError(t, fs.WalkDir(os.DirFS(corpusDir), ".", func(name string, file fs.DirEntry, err error) error {
		if err == nil && !file.IsDir() && name != "README.md" {
			fmt.Fprintf(sum, "%s %x\n", name, sha256.Sum256(read(name)))
		}
		return err
	}))

	if got := hex.EncodeToString(sum.Sum(nil)); got != corpusDigest {
		t.Errorf("the corpus has the digest %s, want %s: restore it with git, and fix the code instead", got, corpusDigest)
	}
}

func TestProofs_KeepSignaturesAndDigests(t *testing.T) {
	var digests []string
	for line := range bytes.Lines(read("proofs.jsonl")) {
		proof, err := pci.Decode(line)
		check.NoError(t, err)
		check.NoError(t, proof.Verify())
		digests = append(digests, fmt.Sprintf("%x", proof.Digest()))
	}
	check.Equal(t, digests, readExpected(t).ProofDigests)
}

func TestBundles_PermitPaymentsWithSameKeys(t *testing.T) {
	trust := check.Must(verify.NewTrust(read("federation.json"), ""))
	for _, payment := range readExpected(t).Payments {
		t.Run(payment.File, func(t *testing.T) {
			call := verify.Expected{
				Region: "a", Agent: "shop", Tool: "refund", Arguments: payment.Arguments, MaxAge: math.MaxInt64,
			}
			key, err := trust.RequireProof(read("bundles/"+payment.File), call)
			check.NoError(t, err)
			check.Equal(t, key, payment.Key)
		})
	}
}

func TestBundles_ProveVerdictAndResult(t *testing.T) {
	trust := check.Must(verify.NewTrust(read("federation.json"), ""))

	denied, err := trust.Verify(read("bundles/denied.json"))
	check.NoError(t, err)
	check.Equal(t, denied.Call.Verdict, outcome.Denied)

	finished, err := trust.Verify(read("bundles/with-result.json"))
	check.NoError(t, err)
	check.Equal(t, finished.Call.Result, "done")
}

func TestBundles_ProveApproverAndTree(t *testing.T) {
	trust := check.Must(verify.NewTrust(read("federation.json"), ""))

	approved, err := trust.Verify(read("bundles/approved.json"))
	check.NoError(t, err)
	check.Equal(t, approved.Approval.Person, "ada")

	fromTree, err := trust.VerifyOf(read("bundles/from-tree.json"), "dev/a > east > east/a")
	check.NoError(t, err)
	check.Equal(t, fromTree.Attested(), true)
}

// The policy extends the built-in rules, which may change. Its own rules must still mean what the region adopted.
func TestPolicy_KeepsItsRules(t *testing.T) {
	parsed, err := constitution.Parse(read("policy.yaml"))
	check.NoError(t, err)
	adopted := check.Must(federation.Parse(read("federation.json"))).Constitution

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

func TestBackups_ReplayToSameState(t *testing.T) {
	want := readExpected(t)
	check.Equal(t, auditBackup(t, "backup.tar.gz", "federation.json"), want.Ledger)
	check.Equal(t, auditBackup(t, "pruned-backup.tar.gz", "pruned-federation.json"), want.PrunedLedger)
}

// auditBackup replays a backup. It does not repeat the guard's analyses, because they can change in a minor release.
func auditBackup(t *testing.T, archive, document string) ledger {
	t.Helper()
	report, _, err := recovery.Audit(t.Context(), t.TempDir(), audit.Config{
		Source:   backup.Dir(tarball.Extract(t, filepath.Join(corpusDir, archive))),
		Document: check.Must(federation.Parse(read(document))),
	})
	check.NoError(t, err)

	last := report.Attested.Checkpoint
	return ledger{report.Entries, hex.EncodeToString(last.Root[:]), hex.EncodeToString(last.State[:])}
}

func TestDataDir_ReplaysToSameState(t *testing.T) {
	dir := tarball.Extract(t, filepath.Join(corpusDir, "data-dir.tar.gz"))
	report, err := recovery.Fsck(t.Context(), dir, t.TempDir(), func(string, int64, int64) {})
	check.NoError(t, err)

	got := ledger{report.Entries, hex.EncodeToString(report.Root[:]), hex.EncodeToString(report.State[:])}
	check.Equal(t, got, readExpected(t).Ledger)
}
