package integration_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/agent/erasure"
	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/internal/governtest"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/record"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/operate"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

// lyingNode lists its own erasures, and forwards all other requests.
type lyingNode struct{ orders []wire.ErasureOrder }

func (n *lyingNode) RoundTrip(request *http.Request) (*http.Response, error) {
	if request.URL.Path != "/v1/erasures" {
		return http.DefaultTransport.RoundTrip(request)
	}

	response := httptest.NewRecorder()
	response.Header().Set("Content-Type", wire.MediaJSON)
	err := json.NewEncoder(response).Encode(wire.ErasureOrders{Orders: n.orders, Document: 1})
	return response.Result(), err
}

func lookUp(t *testing.T, home *governtest.Home, customer string) {
	t.Helper()
	governtest.RunCall(t, home, governtest.NewCall(t, "lookup", `{"customer":"`+customer+`"}`))
}

func logHas(t *testing.T, home *governtest.Home, text string) bool {
	t.Helper()
	return strings.Contains(string(homefile.Encode(governtest.LogLines(t, home))), text)
}

func TestErasure_FollowsOnlyOrdersOfOwnOperators(t *testing.T) {
	region := startRegionWithRules(t)
	sign := func(at time.Duration, data map[string]any, key *pci.PrivateKey) []byte {
		operator := fsmtest.New(1, 1).Operator("a", time.Now().Add(at).UnixMilli())
		operator.Key = key
		return operator.Sign(action.AttachmentErase, data, "").Canonical()
	}
	ofBot, operatorKey := map[string]any{"region": "a", "agent_id": "bot"}, region.node.Operator

	for name, c := range map[string]struct {
		order    []byte
		isErased bool
	}{
		"genuine":            {sign(time.Minute, ofBot, operatorKey), true},
		"by a stranger":      {sign(time.Minute, ofBot, fsmtest.Key("stranger")), false},
		"by the agent":       {sign(time.Minute, ofBot, fsmtest.Key("bot")), false},
		"for another region": {sign(time.Minute, map[string]any{"region": "b", "agent_id": "bot"}, operatorKey), false},
		"for another agent":  {sign(time.Minute, map[string]any{"region": "a", "agent_id": "bob"}, operatorKey), false},
		"replayed":           {sign(-time.Hour, ofBot, operatorKey), false},
		"changed": {[]byte(strings.Replace(
			string(sign(time.Minute, map[string]any{"region": "a", "agent_id": "bob"}, operatorKey)), `"bob"`, `"bot"`, 1)), false},
	} {
		home := region.newContainerThrough(&lyingNode{[]wire.ErasureOrder{{Index: 1 << 20, Envelope: c.order}}})
		lookUp(t, home, "cus_7")
		governtest.Flush(t, home)

		check.NoError(t, erasure.Follow(t.Context(), home.Home))
		if isErased := !logHas(t, home, "cus_7"); isErased != c.isErased {
			t.Errorf("after an order that is %s, the call is erased: %t", name, isErased)
		}
	}
}

func TestErasure_CoversUnsubmittedCallsButNoLaterOnes(t *testing.T) {
	region := startRegionWithRules(t)
	home := region.newContainer()
	lookUp(t, home, "submitted")
	governtest.Flush(t, home)
	lookUp(t, home, "waiting")

	<-time.After(2 * time.Millisecond) // the log's times have no finer steps
	submitAsOperator(t, home, region.node, operate.Erase(operate.Erasure{AgentID: "bot"}))
	lookUp(t, home, "later")
	check.NoError(t, erasure.Complete(t.Context(), home.Home))

	for customer, want := range map[string]bool{"submitted": false, "waiting": false, "later": true} {
		check.Equal(t, logHas(t, home, customer), want)
	}
	region.wantListed(home, "allowed", "allowed", "allowed")
}

func TestErasure_SparesCallsFromBeforeTheHomeJoined(t *testing.T) {
	earlier, region := startRegionWithRules(t), startRegionWithRules(t)
	home := earlier.newContainer()
	lookUp(t, home, "private")
	governtest.Flush(t, home)

	<-time.After(2 * time.Millisecond)
	governtest.UpdateStore(t, home, func(tx *store.Tx) {
		tx.ChangeErasures(func(p *store.Erasures) { p.MovedAt = store.FormatTime(time.Now()) })
	})
	other := region.newContainer()
	lookUp(t, other, "shared")
	governtest.Flush(t, other)
	submitAsOperator(t, other, region.node, operate.Erase(operate.Erasure{AgentID: "bot"}))

	batch := check.Must(erasure.ReadBatch(t.Context(), home.Home, region.client, ""))
	for line, err := range home.Store.Records() {
		check.NoError(t, err)
		call := &erasure.Call{At: line.At, Agent: line.Agent, Proofs: line.Proofs}
		check.Equal(t, check.Must(batch.Covers(t.Context(), call)), false)
	}
	check.Equal(t, batch.IsEmpty(), false)
}

// The user can seal a line, but not sign an operator's order.
func TestErasure_SealWithoutOrderIsChange(t *testing.T) {
	region := startRegionWithRules(t)
	home := region.newContainer()
	lookUp(t, home, "cus_7")
	governtest.Flush(t, home)

	recorder := record.New(home.Home)
	for line, err := range home.Store.Records() {
		check.NoError(t, err, recorder.Erase(t.Context(), map[string]*store.LogLine{line.ID: line}, nil, store.Erased{Expired: true}))
	}

	for isOrdered, want := range map[bool]int{false: 1, true: 0} {
		_, differences, err := recorder.CompareLog(func(yield func(record.Entry, error) bool) {
			for _, proof := range slices.Backward(readLedger(t, region.node)) {
				data, err := pci.FromGo(proof.data)
				if !yield(record.Entry{At: time.Now(), Data: data, Verdict: outcome.Allowed, IsErased: isOrdered}, err) {
					return
				}
			}
		})
		if err != nil || len(differences) != want || (want > 0 && differences[0].What != record.Unordered) {
			t.Errorf("with an order: %t, the differences are %+v (%v)", isOrdered, differences, err)
		}
	}
}

func TestErasure_KeepsToolsOfEarlierCalls(t *testing.T) {
	region := startRegionWithRules(t, `{name: leak, deny: {tool: mail}, when: 'earlier.exists(c, c.tool == "secret")'}`)
	home := region.newContainer()
	callIn := func(tool string) *policy.Call {
		call := governtest.NewCall(t, tool, `{}`)
		call.Session, call.Conversation, call.Scope = "chat", "chat", "block"
		return call
	}
	governtest.RunCall(t, home, callIn("secret"))
	governtest.Flush(t, home)

	<-time.After(2 * time.Millisecond)
	submitAsOperator(t, home, region.node, operate.Erase(operate.Erasure{AgentID: "bot"}))
	check.NoError(t, erasure.Follow(t.Context(), home.Home))
	check.Equal(t, logHas(t, home, "chat"), false)

	inSameBlock := callIn("mail")
	inSameBlock.Conversation = ""
	governtest.WantVerdict(t, home, "after the erasure", inSameBlock, effect.Deny)
}

func TestErasure_UnlistedOrderFailsCheck(t *testing.T) {
	region := startRegionWithRules(t)
	operator := fsmtest.New(1, 1).Operator("a", time.Now().UnixMilli())
	order := operator.Sign(action.AttachmentErase, map[string]any{"region": "a", "agent_id": "bot"}, "")

	node := &lyingNode{}
	home := region.newContainerThrough(node)
	for _, want := range []bool{false, true} {
		err := erasure.CheckOrder(t.Context(), home.Home, 9, fmt.Sprintf("%x", order.Digest()))
		check.Equal(t, err == nil, want)
		node.orders = []wire.ErasureOrder{{Index: 9, Envelope: order.Canonical()}}
	}
}
