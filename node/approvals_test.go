package node

import (
	"bufio"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/node/api"
	"github.com/bizra/bizra/node/internal/webhook"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

// TestApproval_IsPostedReadRejectedAndErased needs a real node, because only a voter stores attachments.
func TestApproval_IsPostedReadRejectedAndErased(t *testing.T) {
	check.E2E(t)
	t.Parallel()
	mustSucceed := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}

	posted := make(chan string, 100)
	chat := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		var message struct{ Call string }
		_ = json.NewDecoder(r.Body).Decode(&message)
		posted <- message.Call
	}))
	defer chat.Close()

	fed := fsmtest.New(1, 1, fsmtest.OpenRegistration)
	n, err := Start(t.Context(), Config{
		DataDir: fed.DataDir(t, "a", 0), HTTP: "127.0.0.1:0", API: api.Config{Open: true},
		Webhooks: []webhook.Receiver{{Team: webhook.AllCalls, URL: chat.URL}},
	})
	mustSucceed(err)
	defer closeNode(t, n)
	awaitReady(t, n)

	c, err := client.New(client.Config{URLs: []string{n.HTTPAddress()}})
	mustSucceed(err)
	defer c.Close()
	submit := func(proof *pci.Envelope, attachments ...attachment.Attachment) *outcome.Receipt {
		receipt, err := c.Submit(t.Context(), attachment.Join(proof.Canonical(), attachments))
		mustSucceed(err)
		return receipt
	}

	text := attachment.Attachment{Text: `{"tool":"refund","args":{"amount":900}}`}
	digest, err := text.Digest()
	mustSucceed(err)
	bot := fed.Agent("bot", time.Now().UnixMilli())
	opened := submit(bot.Sign(action.SessionOpen, map[string]any{"region": "a", "session": "s"}, ""))
	step := fsmtest.Transition("s", "computing", "tool", "refund", "request", digest.Fields())
	submit(bot.Sign(action.SessionTransition, step, opened.Head), text)

	call := fmt.Sprintf("%x", digest.SHA256)
	expectRequest := func(state outcome.RequestState, text, reason string) {
		t.Helper()
		got, err := c.Request(t.Context(), "bot", call, bot.Key)
		if err != nil || got.State != state || got.Text != text || got.Reason != reason {
			t.Fatalf("the request is %+v, %v; want it %s, with the text %q and the reason %q", got, err, state, text, reason)
		}
	}
	expectRequest(outcome.RequestPending, text.Text, "")

	inbox, err := c.Inbox(t.Context(), client.InboxQuery{Call: <-posted})
	if err != nil || len(inbox) != 1 {
		t.Fatalf("the posted id finds %+v, %v; want one call", inbox, err)
	}
	person := client.Operator(fed.Operators["a"])
	rejected, err := c.Reject(t.Context(), &inbox[0], "no such order", person)
	mustSucceed(err)
	expectRequest(outcome.RequestRejected, text.Text, "no such order")
	if got := <-posted; got != call {
		t.Errorf("the post of the rejection names the call %q, want %q", got, call)
	}
	if got := firstReceiptEvent(t, n, *rejected.Index); got.Call != call {
		t.Errorf("the event of the rejection is %+v, want the call %q", got, call)
	}

	operator := fed.Operator("a", time.Now().UnixMilli())
	reasons, err := c.Attachments(t.Context(), rejected.Digest, "")
	mustSucceed(err)
	both := []any{call, fmt.Sprintf("%x", reasons[0].Sum())}
	mustSucceed(submit(operator.Sign(action.AttachmentErase, map[string]any{"region": "a", "attachments": both}, "")).Err())

	// The receipt says only that the order is committed. The voter erases in the background.
	check.Within(check.Patience, func() bool {
		got, err := c.Request(t.Context(), "bot", call, bot.Key)
		return err == nil && got.Text == "" && got.Reason == ""
	})
	expectRequest(outcome.RequestRejected, "", "")
}

func firstReceiptEvent(t *testing.T, n *Node, from int64) (event wire.ReceiptEvent) {
	t.Helper()
	url := fmt.Sprintf("%s/v1/events?kinds=receipt&from=%d", n.HTTPAddress(), from)
	request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, url, nil)
	if err != nil {
		t.Fatal(err)
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()

	for lines := bufio.NewScanner(response.Body); lines.Scan(); {
		if data, found := strings.CutPrefix(lines.Text(), "data: "); found {
			if err := json.Unmarshal([]byte(data), &event); err != nil {
				t.Fatal(err)
			}
			break
		}
	}
	return event
}
