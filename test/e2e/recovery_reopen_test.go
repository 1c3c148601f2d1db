package e2e

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/workload"
)

// TestRecovery_ServesOnlyOperatorsUntilReopened: the recovery has lost a revocation and an erasure. Nobody can use that
// before the operator has repeated both, and then all who still have access continue by themselves.
func TestRecovery_ServesOnlyOperatorsUntilReopened(t *testing.T) {
	t.Parallel()
	r := Bootstrap(t, Options{Voters: 1})
	lost := r.Voters[0]
	replica := addReadReplica(t, r, lost, "reader")
	agent := r.Agent("planner", &workload.Record{}, lost)
	digest := submitWithAttachment(t, r, agent, "Ada asked for it")

	tokens := map[string]string{}
	for _, name := range []string{"auditor", "dismissed"} {
		var created struct{ Token string }
		out := r.MustBizra("access", "token", "--name", name, "--role", "reader", "--json",
			"--operator-key", r.Operator, "--node", lost.Ready.HTTP)
		check.NoError(t, json.Unmarshal([]byte(out), &created))
		tokens[name] = created.Token
	}

	backup := filepath.Join(r.Dir, "backup")
	r.MustBizra("ledger", "backup", "--node", lost.Ready.HTTP, "--out", backup)
	lost.Kill()
	replica.Stop()

	survivor := r.Add(filepath.Join(r.Dir, "a-2"))
	recoveryDrill{t, r, survivor, []string{"--yes", "--backup", backup}}.mustSucceed()
	survivor.Start("--open-http=false")
	socket := "unix://" + filepath.Join(survivor.DataDir, "api.sock")
	asOperator := func(args ...string) { r.MustBizra(append(args, "--operator-key", r.Operator, "--node", socket)...) }
	r.MustBizra("access", "list", "--node", socket) // waits until the node can serve

	wantRead := func(token string, want int) {
		t.Helper()
		status := http.StatusOK
		attachments, err := survivor.Stale().WithToken(tokens[token]).Attachments(t.Context(), digest, "")
		if problem, refused := errors.AsType[*wire.Problem](err); refused {
			status = problem.Status
		} else {
			check.NoError(t, err)
		}
		if status != want || len(attachments) > 0 && attachments[0].Text != "" {
			t.Errorf("%s got %+v with status %d, want %d without the text", token, attachments, status, want)
		}
	}
	wantRead("dismissed", http.StatusServiceUnavailable)
	wantRead("auditor", http.StatusServiceUnavailable)

	agent.Client = survivor.Client(func(c *client.Config) { c.RetriesMax = -1 })
	_, err := agent.Submit(t.Context(), workload.OpenStep(r.Name, "early"))
	if pci.CodeOf(err) != pci.RejectRateLimited || !strings.Contains(err.Error(), "bizra region reopen") {
		t.Errorf("an agent's proof got %v, want a temporary denial that says why", err)
	}

	before, err := Client(t, []string{socket}).Status(t.Context())
	check.NoError(t, err)
	replica.Start("--join", survivor.Ready.Address)
	awaitReason(t, replica, "is serving only operators")
	if waiting := check.Must(replica.Status(t.Context())); waiting.ReasonCode != "awaits-reopening" {
		t.Errorf("the read replica reports %+v, want that it waits, and no advice to stop it", waiting.Findings)
	}

	asOperator("access", "revoke", "dismissed", "--yes")
	asOperator("ledger", "erase", "--session", "with-a-text", "--yes")
	asOperator("region", "reopen", "--yes")

	wantRead("dismissed", http.StatusUnauthorized)
	wantRead("auditor", http.StatusOK)
	mustAck(t, agent, workload.OpenStep(r.Name, "late"))
	replica.AwaitSize(before.Ledger.Size + 4)
}

// TestRecovery_DoesNotReviveUsedApproval: the backup has an approval, but not the call that has used it.
func TestRecovery_DoesNotReviveUsedApproval(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	r := Bootstrap(t, Options{Voters: 1})
	lost := r.Voters[0]
	agent := r.Agent("shop", &workload.Record{}, lost)

	refunds := 0
	refund := func(region *client.Client, session string) *wire.Request {
		call := client.Action{Tool: "mcp__shop__refund", Input: map[string]any{"amount": 900}}
		call, request, err := region.WithApproval(ctx, call, agent.Signer)
		check.NoError(t, err)

		recorder := check.Must(region.OpenSession(ctx, session, agent.Signer))
		_, _ = recorder.Do(ctx, call, func(context.Context) error { refunds++; return nil })
		return request
	}

	refund(agent.Client, "asks")
	grant := client.GrantFor(refund(agent.Client, "waits"), time.Now().Add(time.Hour))
	operator := client.Operator(check.Must(pci.LoadKey(r.Operator)))
	check.NoError(t, check.Must(agent.Client.Approve(ctx, grant, operator)).Err())

	backup := filepath.Join(r.Dir, "backup")
	r.MustBizra("ledger", "backup", "--node", lost.Ready.HTTP, "--out", backup)
	refund(agent.Client, "pays")
	check.Equal(t, refunds, 1)
	lost.Kill()

	survivor := r.Add(filepath.Join(r.Dir, "a-2"))
	recoveryDrill{t, r, survivor, []string{"--yes", "--backup", backup}}.mustSucceed()
	survivor.Start()
	socket := "unix://" + filepath.Join(survivor.DataDir, "api.sock")
	r.MustBizra("region", "reopen", "--yes", "--operator-key", r.Operator, "--node", socket)

	check.Equal(t, refund(survivor.Client(), "retries").State, outcome.RequestRejected)
	check.Equal(t, refunds, 1)
}

// awaitReason waits until a node is not ready for a reason.
func awaitReason(t *testing.T, n *Node, reason string) {
	t.Helper()
	Await(t, "wait until "+n.Name+" says: "+reason, func(ctx context.Context) error {
		status, err := n.Status(ctx)
		if err == nil && !strings.Contains(status.Reason, reason) {
			err = errors.New(status.Reason)
		}
		return err
	})
}
