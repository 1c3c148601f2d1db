package integration_test

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"github.com/bizra/bizra/node/nodetest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/operate"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

const (
	copiedPassage      = "one two three four five six seven eight nine ten eleven twelve"
	reportsPerOwnerMax = 200 // that a finder counts
)

func TestPassageFinder_CountsOnlyValidReports(t *testing.T) {
	check.E2E(t)
	ctx := t.Context()
	node := check.Must(nodetest.Start(ctx))
	t.Cleanup(func() { _ = node.Stop() })
	region := check.Must(client.New(client.Config{URLs: []string{node.URL}}))
	defer region.Close()

	operator := client.Operator(node.Operator)
	register := func(id, owner string, approver bool) client.Sender {
		key := check.Must(pci.GenerateKey())
		agent := operate.Agent{ID: id, Type: pci.AgentPAT, Owner: owner, Key: key.Public(), Approver: approver}
		check.Must(operate.RegisterAgent(agent).Submit(ctx, region, operator))
		return client.Sender{Key: key, AgentID: id}
	}

	search := &operate.PassageFinder{Region: region, Sender: register("finder", "security", false)}
	want := func(after string, reports, passages, published int) {
		t.Helper()
		check.Eventually(t, check.Patience, "the index catches up", func() bool {
			return check.Must(region.Entries(ctx, wire.EntryQuery{Limit: 1}, "")).Behind == nil
		})
		got := check.Must(search.RunRound(ctx))
		if got.Reports != reports {
			t.Fatalf("after %s: %d reports, want %d", after, got.Reports, reports)
		}
		if len(got.Passages) != passages {
			t.Fatalf("after %s: %d passages, want %d", after, len(got.Passages), passages)
		}
		if got.Published != published {
			t.Fatalf("after %s: %d published, want %d", after, got.Published, published)
		}
	}
	want("no report", 0, 0, 0)

	var digests []string
	for i := range 4 {
		reporter := register(fmt.Sprint("ada-", i), "ada", true)
		digests = append(digests, check.Must(region.Report(ctx, fmt.Sprint(i), copiedPassage, reporter)).Digest)
	}
	want("reports by four keys of one owner", 4, 0, 0)

	receipt, err := region.Report(ctx, "4", copiedPassage, register("bot", "bob", false))
	if _, denied := errors.AsType[*pci.Reject](err); !denied {
		t.Fatalf("an agent's report gave %v, want a denial", err)
	}
	check.Equal(t, len(check.Must(region.Attachments(ctx, receipt.Digest, ""))), 0)
	want("an agent's report", 4, 0, 0)

	bob := register("bob", "bob", true)
	check.Must(region.Report(ctx, "4", copiedPassage, bob))
	watching, stop := context.WithTimeout(ctx, check.Patience)
	defer stop()
	var watched operate.FinderResult
	search.Watch(watching, func(result operate.FinderResult, _ error) {
		watched = result
		stop()
	})
	if watched.Published != 1 {
		t.Fatalf("after a second owner's report, Watch gave %+v, want one passage published", watched)
	}

	check.Must(region.Report(ctx, "4", copiedPassage, bob))
	want("the same report again", 6, 1, 0)
	search = &operate.PassageFinder{Region: region, Sender: search.Sender}
	want("a restart", 6, 1, 1)

	check.Eventually(t, check.Patience, "the node lists the passage", func() bool {
		known := check.Must(region.Passages(ctx, []string{fmt.Sprintf("%x", search.Sender.Key.Public())}))
		return len(known) == 1 && known[0].Asks && known[0].Reports == 5
	})

	check.Must(operate.Erase(operate.Erasure{AgentID: "ada-0"}).Submit(ctx, region, operator))
	check.Eventually(t, check.Patience, "the node erases the report", func() bool {
		return len(check.Must(region.Attachments(ctx, digests[0], ""))) == 0
	})
	want("an erasure", 5, 1, 1)
	check.Must(operate.RevokeAgent("bob", "lied").Submit(ctx, region, operator))
	want("a revocation", 3, 0, 0)

	for i := range reportsPerOwnerMax + 1 {
		check.Must(region.Report(ctx, fmt.Sprint("flood-", i), "flood", operator))
	}
	want("a flood", 3+reportsPerOwnerMax, 0, 0)
}
