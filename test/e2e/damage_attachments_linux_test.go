package e2e

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

// submitCalls submits calls whose inputs are attachments, and waits until no voter's Raft log has a copy of them. It
// returns the text in each input, by ledger index.
func submitCalls(t *testing.T, r *Region) map[int64]string {
	t.Helper()
	key, _ := r.Key("caller")
	at := r.Voters[0]
	r.MustBizra("access", "register", "--owner", "shop", "caller="+key, "--operator-key", r.Operator, "--node", at.Ready.HTTP)

	inputs := map[int64]string{}
	for _, session := range []string{"erased", "first", "header-session", "body", "last"} {
		r.MustBizra("session", "step", session, "--key", key, "--agent-id", "caller", "--node", at.Ready.HTTP,
			"--command", "echo "+session+"-input")
		if session != "erased" {
			inputs[ledgerSize(t, at)-1] = session + "-input"
		}
	}

	// An erasure causes a Raft snapshot.
	r.MustBizra("ledger", "erase", "--session", "erased", "--yes", "--operator-key", r.Operator, "--node", at.Ready.HTTP)
	for _, v := range r.Voters {
		v.AwaitLog(0, "erasure is complete on this voter")
	}
	return inputs
}

// countFailedReads reads each input from a voter. A response without the input is a test failure, but an error is not.
func countFailedReads(t *testing.T, n *Node, inputs map[int64]string) (failed int) {
	t.Helper()
	region := n.Client(func(cfg *client.Config) { cfg.RetriesMax = -1 })

	for index, text := range inputs {
		var attached []attachment.Attachment
		Await(t, "read an input", func(ctx context.Context) (err error) {
			attached, err = region.Attachments(ctx, strconv.FormatInt(index, 10), "")
			if err != nil && strings.Contains(err.Error(), "is damaged") {
				failed++
				attached = []attachment.Attachment{{Text: text}}
				return nil
			}
			return err
		})

		if !slices.ContainsFunc(attached, func(a attachment.Attachment) bool { return strings.Contains(a.Text, text) }) {
			t.Errorf("%s serves entry %d without its input %q, and reports no error", n.Name, index, text)
		}
	}
	return failed
}

func checkServesInputs(t *testing.T, n *Node, inputs map[int64]string) {
	t.Helper()
	if failed := countFailedReads(t, n, inputs); failed > 0 {
		t.Errorf("%s cannot read %d of %d inputs, want all", n.Name, failed, len(inputs))
	}
}

// damageAttachments damages a voter's only attachment file at a text. A nil damage deletes the file.
func damageAttachments(t *testing.T, n *Node, text string, damage func([]byte, int) []byte) {
	t.Helper()
	paths := check.Must(filepath.Glob(filepath.Join(n.DataDir, "attachments", "0*")))
	if len(paths) != 1 {
		t.Fatalf("the attachments are in %v, want one file", paths)
	}

	if damage == nil {
		check.NoError(t, os.Remove(paths[0]))
		return
	}
	content := check.Must(os.ReadFile(paths[0]))
	check.NoError(t, os.WriteFile(paths[0], damage(content, strings.Index(string(content), text)), 0o600))
}

func awaitDamageFault(t *testing.T, at *Node, wantAdvice string) {
	t.Helper()
	Await(t, "wait until "+at.Name+" reports the damage", func(ctx context.Context) error {
		status, err := at.Status(ctx)
		if err != nil {
			return err
		}

		isFault := func(f wire.Finding) bool {
			return f.Code == "attachments-damaged" && f.Severity == wire.SeverityFault && strings.Contains(f.Advice, wantAdvice)
		}
		if !slices.ContainsFunc(status.Findings, isFault) {
			return fmt.Errorf("its findings are %+v", status.Findings)
		}
		return nil
	})
}

// The only voter has no intact peer to hide behind, so this checks what it, its backup and its successor serve.
func TestDamagedAttachments_AreReportedAndRecovered(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		text               string
		damage             func([]byte, int) []byte
		crashes, staysDown bool
	}{
		"header after a clean stop":  {text: "header-session", damage: damages()["flip a bit"]},
		"header after a crash":       {text: "header-session", damage: damages()["flip a bit"], crashes: true, staysDown: true},
		"body after a crash":         {text: "body-input", damage: damages()["flip a bit"], crashes: true},
		"truncated after a crash":    {text: "body-input", damage: damages()["truncate"], crashes: true, staysDown: true},
		"deleted after a clean stop": {staysDown: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := Bootstrap(t, Options{Voters: 1})
			voter := r.Voters[0]
			inputs := submitCalls(t, r)
			backupDir := backUp(r)

			if c.crashes {
				voter.Kill()
			} else {
				voter.Stop()
			}
			damageAttachments(t, voter, c.text, c.damage)

			_, said, code := r.Bizra("ledger", "audit", "--data-dir", voter.DataDir)
			if code == 0 || !strings.Contains(said, filepath.Join(voter.DataDir, "attachments", "0")) {
				t.Errorf("the audit ended with %d and said %q, want it to name the file", code, said)
			}

			if c.staysDown {
				voter.StartUnready()
				if code := voter.AwaitExit(); code != rejectedExit || !strings.Contains(voter.Log(), "bizra region recover") {
					t.Fatalf("the voter ended with %d, want %d and the advice to recover", code, rejectedExit)
				}
			} else {
				checkRunsWithFault(t, r, inputs)
			}

			_, said, code = recoveryDrill{t, r, voter, []string{"--yes", "--backup", backupDir}}.run()
			if code != 0 || !strings.Contains(said, "is missing or damaged") {
				t.Fatalf("recover ended with %d and said %q, want it to report the damage and succeed", code, said)
			}

			voter.Start()
			reopen(r, voter)
			checkServesInputs(t, voter, inputs)
			checkServesInputs(t, addVoter(t, r, voter, "successor"), inputs)
		})
	}
}

// checkRunsWithFault starts the damaged only voter of a region, and stops it again.
func checkRunsWithFault(t *testing.T, r *Region, inputs map[int64]string) {
	t.Helper()
	voter := r.Voters[0]
	voter.Start()
	voter.AwaitReady()
	defer voter.Stop()

	if countFailedReads(t, voter, inputs) == 0 {
		t.Error("the voter serves every input, so nothing was damaged")
	}
	awaitDamageFault(t, voter, "bizra region recover")

	for _, args := range [][]string{
		{"ledger", "backup", "--out", t.TempDir(), "--federation", r.Document},
		{"bundle", "--session", "body", "--wait", "attested"},
		{"ledger", "erase", "--session", "body", "--yes", "--operator-key", r.Operator},
		{"ledger", "erase", "--session", "body", "--yes", "--operator-key", r.Operator, "--record-unknown"},
	} {
		_, said, code := r.Bizra(append(args, "--node", voter.Ready.HTTP)...)
		if code == 0 || !strings.Contains(said, "damaged") || strings.Contains(said, "no attachments") {
			t.Errorf("%q ended with %d and said %q, want it to report the damage", args, code, said)
		}
	}
}

// The other voters are replaced while the damaged one leads, as in a hardware refresh.
func TestDamagedAttachments_DoNotReachNewVoter(t *testing.T) {
	t.Parallel()
	r := bootstrapRegion(t)
	inputs := submitCalls(t, r)

	damaged := r.Leader()
	others := r.Others(damaged)
	damageAttachments(t, damaged, "header-session", damages()["flip a bit"])

	successor := replaceVoter(t, r, others[0], others[1], r.Operator, "successor")
	checkServesInputs(t, successor, inputs)

	// The damaged voter still votes, and its erasure stays incomplete. If it has lost leadership before it sent its
	// snapshot, only this read finds the damage.
	countFailedReads(t, damaged, inputs)
	awaitDamageFault(t, successor, "bizra invite voter --replace "+damaged.Name)

	logged := len(damaged.Log())
	_, said, code := r.Bizra("ledger", "erase", "--session", "last", "--yes", "--operator-key", r.Operator, "--node", successor.Ready.HTTP)
	if code == 0 || !strings.Contains(said, "may remain on its disk") {
		t.Errorf("the erasure ended with %d and said %q, want it to name the damaged voter", code, said)
	}

	damaged.AwaitLog(logged, "attachments may still be on this disk")
	if strings.Contains(damaged.Log()[logged:], "erasure is complete") {
		t.Error("the damaged voter reports a complete erasure")
	}
}

func TestDamagedAttachments_AreRecordedAsLostByRecovery(t *testing.T) {
	t.Parallel()
	r := Bootstrap(t, Options{Voters: 1})
	voter := r.Voters[0]
	submitCalls(t, r)
	voter.Stop()
	damageAttachments(t, voter, "body-input", damages()["flip a bit"])

	if _, said, code := (recoveryDrill{t, r, voter, []string{"--yes"}}).run(); code != 0 {
		t.Fatalf("recover ended with %d and said %q", code, said)
	}
	r.MustBizra("ledger", "audit", "--data-dir", voter.DataDir)
	voter.Start()
	reopen(r, voter)

	// The record reaches a new voter, and its backup.
	successor := addVoter(t, r, voter, "successor")
	dir := t.TempDir()
	for _, args := range [][]string{
		{"ledger", "audit", "--node", successor.Ready.HTTP},
		{"ledger", "backup", "--node", successor.Ready.HTTP, "--out", dir},
		{"ledger", "audit", "--backup", dir},
	} {
		if said := r.MustBizra(append(args, "--federation", r.Document)...); !strings.Contains(said, "1 input is expired, or recorded as lost") {
			t.Errorf("%q said %q, want it to count the lost input", args, said)
		}
	}
}
