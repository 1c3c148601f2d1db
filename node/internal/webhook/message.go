package webhook

import (
	"bytes"
	"cmp"
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/bizra/bizra/fsm/approvals"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
)

// AllCalls is [Receiver.Team] of a receiver for every request.
const AllCalls = "*"

const (
	postTimeout    = 10 * time.Second
	secretBytesMin = 24 // as Standard Webhooks demands
	nameBytesMax   = 80
)

// errRefused means that the receiver works, but does not take one message. It may take others.
var errRefused = errors.New("the receiver rejected the message")

// unsafeInName matches what a chat could take for markup, a mention or the scheme of a link.
var unsafeInName = regexp.MustCompile(`[^A-Za-z0-9._/-]`)

// Receiver is told of the calls that a team must approve, and of the outcomes.
type Receiver struct {
	Team   string // or [AllCalls]
	URL    string // never logged, because that of a chat is a secret
	Secret []byte // see [ParseSecret]
}

// Validate returns an error if the team or the URL is malformed.
func (r *Receiver) Validate() error {
	if r.Team != AllCalls && effect.CheckTeam(r.Team) != nil {
		return errors.New("must be TEAM=URL, such as finance=https://chat.example/hook, or *=URL for all calls")
	}

	parsed, err := url.Parse(r.URL)
	if err != nil || parsed.Host == "" || !slices.Contains([]string{"http", "https"}, parsed.Scheme) {
		return fmt.Errorf("the receiver for %s must be a URL such as https://chat.example/hook", r.Team)
	}
	return nil
}

// ID names the receiver without revealing its URL.
func (r *Receiver) ID() string { return fmt.Sprintf("%.8x", sha256.Sum256([]byte(r.Team+"="+r.URL))) }

func (r *Receiver) wants(call *approvals.Request) bool {
	return r.Team == AllCalls || slices.Contains(call.By, effect.TeamPrefix+r.Team)
}

// ParseSecret decodes a secret as the libraries for Standard Webhooks do: base64, after an optional "whsec_".
func ParseSecret(text string) ([]byte, error) {
	secret, valid := pci.DecodeBase64(strings.TrimPrefix(text, "whsec_"))
	if !valid || len(secret) < secretBytesMin {
		return nil, fmt.Errorf("the secret must be at least %d random bytes in base64: "+
			"generate one with `openssl rand -base64 32`", secretBytesMin)
	}
	return secret, nil
}

// message is the body of a post. Chats such as Slack and Mattermost show its text.
type message struct {
	Text  string               `json:"text"`
	State outcome.RequestState `json:"state"`
	ID    string               `json:"id"` // for `bizra approve`; the SDKs give the application the same
	Call  string               `json:"call"`
	Agent string               `json:"agent"`
	Tool  string               `json:"tool"`
	Rule  string               `json:"rule"`  // all that ask, separated by commas
	Team  string               `json:"team"`  // of the receiver; for [AllCalls], those that the call needs, if any
	Until outcome.Time         `json:"until"` // when the state ends

	Missing []string `json:"missing,omitempty"` // if several people must sign, those who have not
}

// messageID is the same on all nodes. It differs for each state and decision, and if the same call asks again.
func messageID(call *approvals.Request) string {
	return fmt.Sprintf("msg_%d_%.16x_%s", max(call.Entry, call.Decided), call.Call, call.State)
}

func newMessage(call *approvals.Request, team string) message {
	id := hex.EncodeToString(call.Call[:])
	m := message{
		State: call.State, ID: wire.RequestName(id, call.Entry), Call: id,
		Team: team, Until: outcome.Time(call.UntilMillis),
		Agent: sanitizeName(cmp.Or(call.Agent.Name, call.Agent.ID)), Tool: sanitizeName(call.Tool),
		Rule: strings.Join(call.Rules, ","), Missing: call.Missing,
	}

	var teams []string
	for _, by := range call.By {
		if name, isTeam := strings.CutPrefix(by, effect.TeamPrefix); isTeam {
			teams = append(teams, name)
		}
	}
	if team == AllCalls && len(teams) > 0 {
		m.Team = strings.Join(teams, ",")
	}

	m.Text = m.describe(call)
	return m
}

// describe returns the sentences for a chat. They leave out the reason of a rejection, which may quote the arguments.
func (m *message) describe(call *approvals.Request) string {
	tool := cmp.Or(m.Tool, "a tool")
	until := time.UnixMilli(call.UntilMillis).UTC().Format("2 Jan 15:04 MST")
	subject := fmt.Sprintf("Call %s of %#q by agent %#q", m.ID, tool, m.Agent)

	switch call.State {
	case outcome.RequestApproved:
		return fmt.Sprintf("%s was approved. It can run until %s.", subject, until)
	case outcome.RequestRejected:
		return subject + " was rejected."
	case outcome.RequestExpired:
		return subject + " expired without a valid approval."
	default:
		because := ""
		if len(call.Rules) > 0 {
			because = " (rule " + format.List(call.Rules) + ")"
		}
		if len(call.Missing) > 0 {
			because += ". It needs a signature by " + format.List(call.Missing)
		}
		if call.Repeats != 0 {
			because += fmt.Sprintf(". This is a REPEAT of entry %d, which may have run", call.Repeats)
		}
		return fmt.Sprintf("Agent %#q is requesting approval to call %#q%s. Review it before %s: `bizra approve %s`",
			m.Agent, tool, because, until, m.ID)
	}
}

// sanitizeName makes a name harmless that an agent or an MCP server has chosen.
func sanitizeName(name string) string {
	return format.Truncate(unsafeInName.ReplaceAllString(name, "?"), nameBytesMax)
}

// signature returns the header webhook-signature of Standard Webhooks.
func signature(secret []byte, id, timestamp string, body []byte) string {
	mac := hmac.New(sha256.New, secret)
	mac.Write([]byte(id + "." + timestamp + "."))
	mac.Write(body)
	return "v1," + base64.StdEncoding.EncodeToString(mac.Sum(nil))
}

// post sends one message. It follows no redirect, and reads nothing of the response but its status.
func (n *notifier) post(ctx context.Context, call *approvals.Request) error {
	body, err := json.Marshal(newMessage(call, n.Team))
	if err != nil {
		return err
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, n.URL, bytes.NewReader(body))
	if err != nil {
		return withoutURL(err)
	}

	id := messageID(call)
	now := strconv.FormatInt(time.Now().Unix(), 10)
	request.Header.Set("Content-Type", wire.MediaJSON)
	request.Header.Set("Webhook-Id", id)
	request.Header.Set("Webhook-Timestamp", now)
	request.Header.Set("Webhook-Signature", signature(n.Secret, id, now, body))
	request.Close = true // posts are rare, and no connection should outlive the node

	client := http.Client{
		Transport:     n.Transport,
		Timeout:       postTimeout,
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
	response, err := client.Do(request)
	if err != nil {
		return withoutURL(err)
	}
	_ = response.Body.Close()

	switch status := response.StatusCode; {
	case status < http.StatusMultipleChoices:
		return nil
	case status == http.StatusTooManyRequests, status > http.StatusInternalServerError:
		return fmt.Errorf("the receiver responded with status %d", status)
	default:
		return fmt.Errorf("%w with status %d", errRefused, status)
	}
}

func withoutURL(err error) error {
	if failed, ok := errors.AsType[*url.Error](err); ok {
		return failed.Err
	}
	return err
}
