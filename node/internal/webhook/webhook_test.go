package webhook

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/time/rate"

	"github.com/bizra/bizra/fsm/approvals"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/registry"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/test/kit/testregion"
)

// notifierRig is a region with a receiver for the team finance.
type notifierRig struct {
	*testregion.Region
	t          *testing.T
	cfg        Config
	bot        *fsmtest.Sender
	isFollower atomic.Bool
	log        strings.Builder // read it after stop
	stop       func()
	delay      time.Duration // of each failure
	limiter    *rate.Limiter // of the receiver; may be nil

	mu       sync.Mutex
	status   map[string]int // by tool, if not 200; 0 means no response
	attempts int
	received []message
}

func withNotifier(t *testing.T, test func(c *notifierRig)) {
	synctest.Test(t, func(t *testing.T) {
		<-time.After(time.Until(time.UnixMilli(testregion.GenesisMillis)))
		fed := fsmtest.New(1, 1, func(d *federation.Document) {
			d.Constitution = fsmtest.Constitution("version: 1\nrules:\n" +
				`- {name: refunds, ask: {tool: "refund*"}, by: "team:finance", within: 1h}`)
		})

		c := &notifierRig{Region: testregion.New(t, fed, "a"), t: t}
		c.bot = c.Enroll("bot", "shop")
		c.cfg = Config{
			Receiver: Receiver{Team: "finance", URL: "https://chat.example/s3cret", Secret: []byte("key")},
			State:    c.Machine, Leads: func() bool { return !c.isFollower.Load() }, Transport: c,
			File: filepath.Join(t.TempDir(), "posted"), Log: slog.New(slog.NewTextHandler(&c.log, nil)),
		}
		c.start()
		defer func() { c.stop() }()
		test(c)
	})
}

func (c *notifierRig) start() {
	ctx, cancel := context.WithCancel(c.t.Context())
	var running sync.WaitGroup
	running.Go(func() { Run(ctx, c.cfg) })
	c.stop = func() {
		cancel()
		running.Wait()
	}
}

func (c *notifierRig) RoundTrip(r *http.Request) (*http.Response, error) {
	var m message
	body, _ := io.ReadAll(r.Body)
	want := signature(c.cfg.Secret, r.Header.Get("Webhook-Id"), fmt.Sprint(time.Now().Unix()), body)
	if json.Unmarshal(body, &m) != nil || r.Header.Get("Webhook-Signature") != want || r.URL.String() != c.cfg.URL {
		c.t.Errorf("%s got %s with %v, want signed JSON at the receiver", r.URL, body, r.Header)
	}

	if c.limiter != nil && !c.limiter.Allow() {
		return &http.Response{StatusCode: http.StatusTooManyRequests, Body: http.NoBody}, nil
	}

	c.mu.Lock()
	c.attempts++
	status, fails := c.status[m.Tool]
	if !fails {
		status = http.StatusOK
		c.received = append(c.received, m)
	}
	c.mu.Unlock()

	if fails {
		<-time.After(c.delay)
	}
	if status == 0 {
		<-r.Context().Done()
		return nil, r.Context().Err()
	}
	return &http.Response{StatusCode: status, Header: http.Header{"Location": {"/other"}}, Body: http.NoBody}, nil
}

func (c *notifierRig) reject(approver *fsmtest.Sender, call string) {
	c.Accept(approver.Sign(action.ApprovalEnd, map[string]any{"region": "a", "agent_id": "bot", "call": call}, ""))
}

func (c *notifierRig) setResponseStatus(status map[string]int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.status = status
}

// waitAndExpect waits, and returns the messages that the receiver has taken meanwhile.
func (c *notifierRig) waitAndExpect(wait time.Duration, want int) []message {
	c.t.Helper()
	<-time.After(wait)
	synctest.Wait()

	c.mu.Lock()
	defer c.mu.Unlock()
	got := c.received
	c.received = nil
	if len(got) != want {
		c.t.Fatalf("within %v the receiver got %d messages, want %d: %v", wait, len(got), want, got)
	}
	return got
}

func TestNotifier_LeaderPostsEachRequestOnce(t *testing.T) {
	withNotifier(t, func(c *notifierRig) {
		c.isFollower.Store(true)
		call, _ := c.CallWithApprovalRequest(c.bot, "refund", "900")
		c.CallWithApprovalRequest(c.bot, "mail", "for no team")
		c.waitAndExpect(5*time.Second, 0)

		c.isFollower.Store(false)
		want := "Agent `bot` is requesting approval to call `refund` (rule refunds). " +
			"Review it before 2 Mar 13:00 UTC: `bizra approve " + call[:12] + "-3`"
		if got := c.waitAndExpect(pollInterval, 1)[0]; got.Text != want || got.Call != call {
			c.t.Errorf("the message is %+v, want the text %q", got, want)
		}

		// A restart and a repeated request post nothing again, and a new request is posted at once.
		c.stop()
		c.start()
		c.CallWithApprovalRequest(c.bot, "refund", "900")
		c.waitAndExpect(90*time.Second, 0)
		c.CallWithApprovalRequest(c.bot, "refund", "901")
		c.waitAndExpect(pollInterval, 1)

		c.stop()
		c.cfg.Team = AllCalls
		c.start()
		c.waitAndExpect(pollInterval, 1)
	})
}

func TestNotifier_PostsEachOutcomeOnce(t *testing.T) {
	withNotifier(t, func(c *notifierRig) {
		fay := c.Enroll("fay", "fay", "finance")
		approved, asked := c.CallWithApprovalRequest(c.bot, "refund", "900")
		rejected, _ := c.CallWithApprovalRequest(c.bot, "refund", "901")
		expired, _ := c.CallWithApprovalRequest(c.bot, "refund", "902")
		c.waitAndExpect(pollInterval, 3)

		want := func(wait time.Duration, call string, state outcome.RequestState) {
			t.Helper()
			got := c.waitAndExpect(wait, 1)[0]
			if got.Call != call || got.State != state || !strings.Contains(got.Text, string(state)) {
				t.Errorf("the message is %+v, want that the call %s is %s", got, call, state)
			}
		}

		// The leader adds effects to those that the call claims, and an approval names all of them.
		pending, _, err := c.View().Approvals().Requests(approvals.RequestFilter{Call: approved}, c.Now, 1)
		if err != nil || len(pending) != 1 {
			t.Fatalf("the requests are %v, %v; want one", pending, err)
		}
		var effects []any
		if encoded, err := json.Marshal(pending[0].Effects); err != nil || json.Unmarshal(encoded, &effects) != nil {
			t.Fatalf("convert the effects %s: %v", encoded, err)
		}

		c.Accept(fay.Sign(action.ApprovalGrant, map[string]any{
			"region": "a", "agent_id": "bot", "call": approved, "request": asked.Index, "effects": effects,
			"binding": c.Binding("refund"), "once": true, "until": c.Now + time.Minute.Milliseconds(),
		}, ""))
		want(pollInterval, approved, outcome.RequestApproved)

		c.Accept(fay.Sign(action.ApprovalEnd, map[string]any{"region": "a", "agent_id": "bot", "call": rejected}, ""))
		want(pollInterval, rejected, outcome.RequestRejected)

		c.stop()
		c.start()
		want(time.Hour, expired, outcome.RequestExpired)
		c.waitAndExpect(time.Hour, 0)
	})
}

func TestNotifier_PostsDecisionsAtOnce(t *testing.T) {
	withNotifier(t, func(c *notifierRig) {
		fay := c.Enroll("fay", "fay", "finance")
		var calls []string
		for i := range 3 * PostsPerMinute {
			call, _ := c.CallWithApprovalRequest(c.bot, "refund", fmt.Sprint(i))
			calls = append(calls, call)
		}
		c.waitAndExpect(pollInterval, PostsPerMinute)

		for _, call := range calls {
			c.reject(fay, call)
		}
		c.waitAndExpect(pollInterval, len(calls))
	})
}

func TestNewMessage_NamesRepeat(t *testing.T) {
	call := &approvals.Request{
		State: outcome.RequestPending, Agent: &registry.Agent{ID: "bot"}, Rules: []string{"repeat", "refunds"}, Repeats: 7,
	}
	got := newMessage(call, "finance")
	if want := "repeat,refunds"; got.Rule != want {
		t.Errorf("the message has the rule %q, want %q", got.Rule, want)
	}
	if want := "REPEAT of entry 7"; !strings.Contains(got.Text, want) {
		t.Errorf("the text is %q, want %q in it", got.Text, want)
	}
}

func TestNotifier_FloodDelaysOnlyItsOwnAgent(t *testing.T) {
	withNotifier(t, func(c *notifierRig) {
		for i := range PostsPerMinute + 3 {
			c.CallWithApprovalRequest(c.bot, "refund", fmt.Sprint(i))
		}
		c.waitAndExpect(30*time.Second, PostsPerMinute)

		c.CallWithApprovalRequest(c.Enroll("quiet", "shop"), "refund", "1")
		c.waitAndExpect(30*time.Second, 1)
		c.waitAndExpect(pollInterval, 3)
	})
}

func TestNotifier_FloodDelaysOnlyItsOwnConversation(t *testing.T) {
	withNotifier(t, func(c *notifierRig) {
		for i := range PostsPerMinute {
			c.CallWithApprovalRequest(c.bot, "refund", fmt.Sprint(i), "conversation", strings.Repeat("a", 32))
		}
		c.waitAndExpect(30*time.Second, ConversationPostsPerMinute)

		c.CallWithApprovalRequest(c.bot, "refund", "another user's", "conversation", strings.Repeat("b", 32))
		c.waitAndExpect(30*time.Second, 1)
		c.waitAndExpect(pollInterval, ConversationPostsPerMinute)
	})
}

func TestNotifier_RetriesUntilDelivered(t *testing.T) {
	for _, status := range []int{0, http.StatusTemporaryRedirect, http.StatusNotFound, http.StatusBadGateway} {
		withNotifier(t, func(c *notifierRig) {
			c.setResponseStatus(map[string]int{"refund": status})
			c.CallWithApprovalRequest(c.bot, "refund", "900")
			c.waitAndExpect(10*time.Minute, 0)
			c.setResponseStatus(nil)
			c.waitAndExpect(2*time.Minute, 1)

			c.stop()
			if log := c.log.String(); c.attempts > 20 || log == "" || strings.Contains(log, "s3cret") {
				c.t.Errorf("status %d: %d attempts, want at most 20, and warnings without the URL:\n%s",
					status, c.attempts, log)
			}
		})
	}
}

func TestNotifier_RejectedMessageBlocksNoOtherAndExpires(t *testing.T) {
	withNotifier(t, func(c *notifierRig) {
		c.setResponseStatus(map[string]int{"refund_x": http.StatusBadRequest})
		c.CallWithApprovalRequest(c.bot, "refund_x", "1")
		c.CallWithApprovalRequest(c.bot, "refund", "2")
		c.waitAndExpect(pollInterval, 1)

		early := c.waitAndExpect(time.Hour+2*time.Minute, 1)
		c.setResponseStatus(nil)
		for _, got := range append(early, c.waitAndExpect(2*time.Minute, 1)...) {
			if got.State != outcome.RequestExpired {
				t.Errorf("after the calls have expired, the receiver got %+v, want only their expiry", got)
			}
		}
	})
}

func TestNotifier_FailedDecisionDelaysNoOtherMessage(t *testing.T) {
	for _, status := range []int{0, http.StatusNotFound, http.StatusTooManyRequests, http.StatusInternalServerError} {
		withNotifier(t, func(c *notifierRig) {
			fay := c.Enroll("fay", "fay", "finance")
			failing, _ := c.CallWithApprovalRequest(c.bot, "refund_x", "1")
			later, _ := c.CallWithApprovalRequest(c.bot, "refund", "2")
			c.waitAndExpect(pollInterval, 2)

			c.setResponseStatus(map[string]int{"refund_x": status})
			c.reject(fay, failing)
			c.waitAndExpect(10*time.Minute, 0)

			c.reject(fay, later)
			c.CallWithApprovalRequest(c.bot, "refund", "3")
			c.waitAndExpect(postTimeout+pollInterval, 2)
		})
	}
}

func TestNotifier_ManyRefusalsDelayNoNewRequest(t *testing.T) {
	withNotifier(t, func(c *notifierRig) {
		c.stop()
		c.delay = 3 * time.Second
		c.setResponseStatus(map[string]int{"refund_x": http.StatusInternalServerError})
		c.start()

		fay := c.Enroll("fay", "fay", "finance")
		for i := range 20 {
			if call, _ := c.CallWithApprovalRequest(c.bot, "refund_x", fmt.Sprint(i)); i >= PostsPerMinute {
				c.reject(fay, call)
			}
		}
		c.waitAndExpect(10*time.Minute, 0)

		c.CallWithApprovalRequest(c.bot, "refund", "new")
		c.waitAndExpect(c.delay+pollInterval, 1)
	})
}

func TestNotifier_KeepsPaceWithLimitedReceiver(t *testing.T) {
	withNotifier(t, func(c *notifierRig) {
		c.stop()
		c.limiter = rate.NewLimiter(1, 5)
		c.start()

		const decisions = 100
		fay := c.Enroll("fay", "fay", "finance")
		for i := range decisions {
			call, _ := c.CallWithApprovalRequest(c.bot, "refund", fmt.Sprint(i))
			c.reject(fay, call)
		}
		c.waitAndExpect(2*time.Minute, decisions)
	})
}

func TestNotifier_StripsMarkupFromNames(t *testing.T) {
	withNotifier(t, func(c *notifierRig) {
		c.CallWithApprovalRequest(c.Enroll("@all", "shop"), "refund`\n<!channel> [go](https://x.example)"+strings.Repeat("a", 900), "1")
		got := c.waitAndExpect(pollInterval, 1)[0]
		if strings.ContainsAny(got.Text, "@<[\n") || strings.Count(got.Text, "`") != 6 || len(got.Text) > 300 {
			c.t.Errorf("the text is %q, want a short one without the agent's markup", got.Text)
		}
	})
}

// The vector is that of the reference libraries of Standard Webhooks.
func TestSignature(t *testing.T) {
	secret, err := ParseSecret("whsec_" + "MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw")
	got := signature(secret, "msg_p5jXN8AQM9LWM0D4loKWxJek", "1614265330", []byte(`{"test": 2432232314}`))
	if want := "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE="; err != nil || got != want {
		t.Errorf("the signature is %s, %v; want %s", got, err, want)
	}
}
