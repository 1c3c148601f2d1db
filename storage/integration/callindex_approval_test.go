package integration_test

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/node/nodetest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/sdk/wire/describe"
	"github.com/bizra/bizra/test/kit/check"
)

// refundRig is a real node at which agents refund orders. Each step has a session of its own, as in a container.
type refundRig struct {
	t        *testing.T
	node     *nodetest.Node
	region   *client.Client
	tool     string // of each call
	does     effect.Effect
	sessions int
}

// refund is a call. Equal calls have the same attachments.
type refund struct {
	agent, order string
}

func (r refund) input() attachment.Attachment {
	return attachment.Attachment{Text: fmt.Sprintf(`{"amount":900,"order":%q}`, r.order)}
}

func (r refund) request() attachment.Attachment {
	return attachment.Attachment{Text: `{"tool":"refund","args":` + r.input().Text + `}`}
}

func (r refund) id() string { return fmt.Sprintf("%x", new(r.request()).Sum()) }

func newRefundRig(t *testing.T) *refundRig {
	t.Helper()
	check.E2E(t)
	node, region := startNode(t, fsmtest.Lenient)
	pays := effect.Effect{Does: effect.Send, What: effect.Money, Where: effect.Remote}
	return &refundRig{t: t, node: node, region: region, tool: "refund", does: pays}
}

func (s *refundRig) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *refundRig) submit(
	sender client.Sender, name string, fields map[string]any, attachments ...attachment.Attachment,
) *outcome.Receipt {
	s.t.Helper()
	data, err := pci.FromGo(fields)
	s.must(err)
	proof, err := s.region.Complete(s.t.Context(), &client.Payload{Action: name, Data: data}, sender)
	s.must(err)

	proof.Attachments = append(proof.Attachments, attachments...)
	receipt, err := s.region.Submit(s.t.Context(), proof.Submission())
	s.must(err)
	if receipt.Index == nil {
		s.t.Fatalf("%s %v made no entry: %v", name, fields, receipt.Err())
	}
	return receipt
}

func senderOf(agent string) client.Sender {
	return client.Sender{Key: fsmtest.Key(agent), AgentID: agent}
}

// submitRefund submits a refund with one further field.
func (s *refundRig) submitRefund(call refund, field string, value any, attachments ...attachment.Attachment) *outcome.Receipt {
	s.t.Helper()
	s.sessions++
	session := fmt.Sprint("s", s.sessions)
	_, err := s.region.OpenSession(s.t.Context(), session, senderOf(call.agent))
	s.must(err)

	input, err := new(call.input()).Digest()
	s.must(err)
	meta := map[string]any{"cli_session": "ticket-7", "host": "pod"}

	return s.submit(senderOf(call.agent), action.SessionTransition, map[string]any{
		"session": session, "to": "computing", "tool": s.tool, "input": input.Fields(),
		"effects": []any{s.does.Fields()}, "meta": meta, field: value,
	}, append(attachments, call.input())...)
}

// requestApproval files a request, and returns it as an approver sees it.
func (s *refundRig) requestApproval(call refund) *wire.Request {
	s.t.Helper()
	digest, err := new(call.request()).Digest()
	s.must(err)
	receipt := s.submitRefund(call, "request", digest.Fields(), call.request())

	inbox, err := s.region.Inbox(s.t.Context(), client.InboxQuery{Call: call.id()})
	s.must(err)
	at := slices.IndexFunc(inbox, func(r wire.Request) bool { return r.AgentID == call.agent })
	if at < 0 {
		s.t.Fatalf("the refund does not wait: %v", receipt.Err())
	}
	return &inbox[at]
}

func (s *refundRig) approve(request *wire.Request, once bool) int64 {
	s.t.Helper()
	grant := client.GrantFor(request, time.Now().Add(time.Hour+time.Duration(s.sessions)*time.Second))
	grant.Once = once
	receipt, err := s.region.Approve(s.t.Context(), grant, client.Operator(s.node.Operator))
	s.must(err)
	s.must(receipt.Err())
	return *receipt.Index
}

func (s *refundRig) runApproved(call refund) *outcome.Receipt {
	s.t.Helper()
	receipt := s.submitRefund(call, "approval", call.id())
	s.must(receipt.Err())
	return receipt
}

func (s *refundRig) reportResult(call refund, ran *outcome.Receipt, result string) *outcome.Receipt {
	s.t.Helper()
	receipt := s.submit(senderOf(call.agent), action.SessionTransition, map[string]any{
		"session": ran.Session, "to": "terminated", "meta": map[string]any{"result": result},
	})
	s.must(receipt.Err())
	return receipt
}

// expectCalls compares the rows that a query selects, the oldest first. It waits for the index.
func (s *refundRig) expectCalls(query wire.CallQuery, want ...string) []wire.Call {
	s.t.Helper()
	query.After = 1
	page, err := s.region.Calls("").List(client.AwaitIndex(s.t.Context(), func(wire.IndexLag) {}), query)
	s.must(err)

	var got []string
	for i := range page.Calls {
		call := &page.Calls[i]
		later := cmp.Or(string(call.RequestState), describe.ResultOf(call))
		got = append(got, fmt.Sprintf("%s: %s, %s", describe.Command(call, 0), call.Verdict, later))
	}
	if !slices.Equal(got, want) {
		s.t.Fatalf("%+v selects %q, want %q", query, got, want)
	}
	return page.Calls
}

func (s *refundRig) expectFound(name string, want *outcome.Receipt) {
	s.t.Helper()
	call, err := s.region.Calls("").Get(s.t.Context(), name)
	if err != nil || call.Digest != want.Digest {
		s.t.Errorf("%s names %+v (%v), want the call of entry %d", name, call, err, *want.Index)
	}
}

const refunded = "refund amount=900 order=A-1042: "

func TestCallIndex_LinksStandingApproval(t *testing.T) {
	s := newRefundRig(t)
	call := refund{agent: "bot", order: "A-1042"}
	standing := client.Grant{AgentID: call.agent, Call: strings.Repeat("5a", 32), Rule: s.requestApproval(call).Rules[0]}
	granted, err := s.region.Approve(t.Context(), standing, client.Operator(s.node.Operator))
	s.must(err)
	s.must(granted.Err())
	s.must(s.submitRefund(call, "approval", standing.Call).Err())

	row := s.expectCalls(wire.CallQuery{Verdict: "allowed"}, refunded+"allowed, not reported")[0]
	if !row.Standing || row.Grant != *granted.Index {
		t.Errorf("the call has standing %t and names entry %d, want true and %d", row.Standing, row.Grant, *granted.Index)
	}
}

func TestCallIndex_ListsRequestAndApprovedCall(t *testing.T) {
	s := newRefundRig(t)
	all := wire.CallQuery{}
	approved := wire.CallQuery{Verdict: "allowed"}
	call := refund{agent: "bot", order: "A-1042"}

	request := s.requestApproval(call)
	if request.Equal != nil {
		t.Errorf("the first request has the equal calls %+v, want none", request.Equal)
	}
	s.expectCalls(all, refunded+"held, waiting")

	grant := s.approve(request, true)
	s.expectCalls(all, refunded+"held, approved")
	s.expectCalls(approved)

	ran := s.runApproved(call)
	s.expectCalls(approved, refunded+"allowed, not reported")
	ended := s.reportResult(call, ran, wire.ResultDone)

	for _, query := range []wire.CallQuery{
		{Text: "A-1042"}, {Text: "refund a-10*"}, {Text: wire.ShortID(call.id())}, {Session: "ticket-7"},
	} {
		s.expectCalls(query, refunded+"held, approved", refunded+"allowed, done")
	}
	s.expectCalls(wire.CallQuery{Text: "A-1043"})

	row := s.expectCalls(approved, refunded+"allowed, done")[0]
	entries := []int64{request.Entry, grant, *ran.Index, *ended.Index}
	if !slices.Equal(row.Entries, entries) || row.Grant != grant || row.Approver == "" || row.PolicyVersion != 1 {
		t.Errorf("the row is %+v, want the entries %v, an approver and version 1 of the policy", row, entries)
	}

	for _, index := range entries[2:] {
		s.expectFound(strconv.FormatInt(index, 10), ran)
	}
	for _, name := range []string{wire.RequestName(call.id(), request.Entry), call.id(), call.id()[:8], ran.Digest, ran.Digest[:8], ended.Digest} {
		s.expectFound(name, ran)
	}
	if found, err := s.region.Calls("").Get(t.Context(), ran.Digest[:5]); !errors.Is(err, wire.ErrNotFound) {
		t.Errorf("five digits name %+v (%v), want no call", found, err)
	}
}

func TestCallIndex_KeepsApprovalAfterWithdrawal(t *testing.T) {
	s := newRefundRig(t)
	call := refund{agent: "bot", order: "A-1042"}
	s.approve(s.requestApproval(call), true)
	s.must(s.submit(senderOf("bot"), action.ApprovalEnd, map[string]any{"agent_id": "bot", "call": call.id()}).Err())
	s.expectCalls(wire.CallQuery{By: client.Operator(s.node.Operator).AgentID}, refunded+"held, approved")
}

func TestCallIndex_ListsIdenticalCallsSeparately(t *testing.T) {
	s := newRefundRig(t)
	s.tool, s.does.What = "remind", effect.Message // the approval of a payment is always single-use
	call := refund{agent: "bot", order: "A-1042"}
	s.approve(s.requestApproval(call), true)
	first := s.runApproved(call)

	again := s.requestApproval(call)
	if again.Equal == nil || again.Equal.Count != 1 || again.Equal.Entry != *first.Index {
		t.Errorf("the approver is told %+v, want that entry %d ran", again.Equal, *first.Index)
	}
	s.expectFound(wire.ShortID(call.id()), first)

	// Another agent asks under the same id.
	if copied := s.requestApproval(refund{agent: "eve", order: "A-1042"}); copied.Equal != nil {
		t.Errorf("the request of another agent has the equal calls %+v, want none", copied.Equal)
	}
	s.expectFound(wire.ShortID(call.id()), first)

	// This approval is for any number of calls. The last of them does not run.
	grant := s.approve(again, false)
	s.runApproved(call)
	third := s.runApproved(call)
	s.reportResult(call, s.runApproved(call), wire.ResultBlocked)

	const allowed = "remind amount=900 order=A-1042: allowed, "
	ran := allowed + "not reported"
	rows := s.expectCalls(wire.CallQuery{Verdict: "allowed"}, ran, ran, ran, allowed+"blocked")
	if rows[2].Grant != grant {
		t.Errorf("the second use of an approval names entry %d, want %d", rows[2].Grant, grant)
	}
	s.expectFound(wire.ShortID(call.id()), third)
}

// TestCallIndex_ErasureLeavesNoArgumentsOnDisk searches the bytes of all files, among them the index and its log.
func TestCallIndex_ErasureLeavesNoArgumentsOnDisk(t *testing.T) {
	const order = "zqxjkvwpmhgf" // one word, which would be whole in a full-text index too
	s := newRefundRig(t)
	call := refund{agent: "bot", order: order}
	s.approve(s.requestApproval(call), true)
	s.runApproved(call)
	s.requestApproval(refund{agent: "other", order: "A-1042"})

	s.expectCalls(wire.CallQuery{Text: order}, "refund amount=900 order="+order+": held, approved",
		"refund amount=900 order="+order+": allowed, not reported")
	if len(filesContaining(t, s.node.DataDir(), order)) == 0 {
		t.Fatal("no file has the order before the erasure, so this test cannot fail")
	}

	s.must(s.submit(client.Operator(s.node.Operator), action.AttachmentErase, map[string]any{"agent_id": "bot"}).Err())
	s.expectCalls(wire.CallQuery{}, "refund (arguments erased): held, approved",
		"refund (arguments erased): allowed, not reported", refunded+"held, waiting")
	s.expectCalls(wire.CallQuery{Text: order})

	if !check.Within(check.Patience, func() bool { return len(filesContaining(t, s.node.DataDir(), order)) == 0 }) {
		t.Errorf("these files still have the order: %v", filesContaining(t, s.node.DataDir(), order))
	}

	// The erasure of an agent does not cover its later calls.
	s.requestApproval(refund{agent: "bot", order: "C-3"})
	s.expectCalls(wire.CallQuery{Text: "C-3"}, "refund amount=900 order=C-3: held, waiting")
}

func filesContaining(t *testing.T, dir, text string) (found []string) {
	t.Helper()
	err := filepath.WalkDir(dir, func(path string, file fs.DirEntry, err error) error {
		var content []byte
		if err == nil && file.Type().IsRegular() {
			content, err = os.ReadFile(path)
		}
		if bytes.Contains(content, []byte(text)) {
			found = append(found, path)
		}

		// The node deletes files while it runs.
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return found
}
