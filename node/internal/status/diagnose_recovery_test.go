package status

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
)

func TestDiagnose_AfterRecovery(t *testing.T) {
	now := time.Now()
	valid := outcome.Time(now.Add(time.Hour).UnixMilli())
	expired := outcome.Time(now.Add(-time.Hour).UnixMilli())
	deliveries := []wire.RequestDelivery{{Region: "ap", Error: "it is not responding"}, {Region: "us"}}
	pending := func(expires outcome.Time, deliveries []wire.RequestDelivery) wire.Status {
		return wire.Status{
			Recovery: &wire.RecoveryStatus{NeedsReadmission: true, RequestExpires: expires, Deliveries: deliveries},
			Regions:  []wire.RegionStatus{{Region: "ap"}, {Region: "us"}},
		}
	}

	twoLost := pending(valid, deliveries)
	twoLost.Regions = []wire.RegionStatus{{Region: "af", Recovered: true}, {Region: "ap"}, {Region: "us"}}
	stillRuns := wire.Status{Readmissions: []string{"us"}, Regions: []wire.RegionStatus{{Region: "us"}}}
	refused := wire.Status{Regions: []wire.RegionStatus{{Region: "us", Denied: true}}}
	outOfSync := wire.Status{Ready: true, Nodes: []wire.NodeStatus{{Name: "rep", OutOfSync: true}}}

	for _, c := range []struct {
		status     wire.Status
		code, says string
	}{
		{wire.Status{Readmissions: []string{"us"}}, "readmission-requested", "bizra federation show"},
		{wire.Status{Recovery: &wire.RecoveryStatus{OperatorsOnly: true}}, "operators-only", "bizra region reopen"},
		{stillRuns, "readmission-suspect", "Do not approve"},
		{twoLost, "no-document-quorum", "3 of 4 regions"},
		{refused, "regions-refuse", "recovered elsewhere, stop this node"},
		{wire.Status{ReasonCode: codeForked}, "forked", "move its `follow` directory"},
		{outOfSync, "read-replica-out-of-sync", "`bizra status` on rep"},
		{wire.Status{Recovery: &wire.RecoveryStatus{NeedsReadmission: true}}, "readmission-pending", "was restarted"},
		{pending(0, nil), "readmission-pending", "has no readmission request"},
		{pending(expired, deliveries), "readmission-pending", "has expired"},
		{pending(valid, deliveries[:1]), "readmission-pending", "--join"},
		{pending(valid, deliveries), "readmission-pending", "reached us. Not delivered to ap: it is not responding."},
	} {
		found := Diagnose(&c.status, now)
		if !slices.ContainsFunc(found, func(f wire.Finding) bool {
			return f.Code == c.code && strings.Contains(f.Detail+f.Advice, c.says)
		}) {
			t.Errorf("got %+v, want %s with %q", found, c.code, c.says)
		}
	}
}
