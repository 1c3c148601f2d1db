package ui

import (
	"cmp"
	"crypto/rand"
	"fmt"
	"html/template"
	"maps"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/bizra/bizra/sdk/go/operate"
)

const (
	cardsMax     = 25 // on one page
	cardsPerTurn = 5  // of one agent, before the other agents get theirs
)

var wordOrPhrase = regexp.MustCompile(`"[^"]+"|\S+`)

// placeOf returns the parameters with which a decision leads back to its search and page, each after "&".
func placeOf(r *http.Request) (place template.URL) {
	for _, name := range []string{"text", "page"} {
		if value := r.URL.Query().Get(name); value != "" {
			place += template.URL("&" + name + "=" + url.QueryEscape(value)) //nolint:gosec // it is escaped
		}
	}
	return place
}

// addCalls adds one page of the calls that match the request's search.
func (p *approvalsPage) addCalls(req *request, calls []operate.PendingCall) {
	p.Search = strings.TrimSpace(req.URL.Query().Get("text"))
	var words []string
	for _, word := range wordOrPhrase.FindAllString(strings.ToLower(p.Search), -1) {
		words = append(words, strings.Trim(word, `"*`))
	}

	var pending []*operate.PendingCall
	for i := range calls {
		switch call := &calls[i]; {
		case !hasWords(call, words):
		case !call.Approved():
			pending = append(pending, call)
		case len(p.Approved) < rowsMax:
			p.Approved = append(p.Approved, newApprovalCard(req, call))
		default:
			p.MoreApproved++
		}
	}
	takeTurns(pending)

	// After decisions, the last page may no longer exist.
	lastPage := max(len(pending)-1, 0)/cardsMax + 1
	page, _ := strconv.Atoi(req.URL.Query().Get("page")) // anything but a number means the first
	page = min(max(page, 1), lastPage)

	first := (page - 1) * cardsMax
	for _, call := range pending[first:min(first+cardsMax, len(pending))] {
		p.Asks = append(p.Asks, newApprovalCard(req, call))
	}
	p.First, p.Last, p.Matches = first+1, first+len(p.Asks), len(pending)

	search := &filter{values: url.Values{"text": {p.Search}}}
	if page > 1 {
		p.Previous = search.urlWith("/approvals", "page", strconv.Itoa(page-1))
	}
	if page < lastPage {
		p.Next = search.urlWith("/approvals", "page", strconv.Itoa(page+1))
	}
}

// hasWords reports whether each word, in lower case, is a part of what the call's card says about it.
func hasWords(call *operate.PendingCall, words []string) bool {
	if len(words) == 0 {
		return true
	}

	parts := []string{call.ID, "agent:" + call.AgentID, "agent:" + call.Name, call.Owner, "tool:" + call.Tool, call.Dir}
	for _, rule := range call.Rules {
		parts = append(parts, "rule:"+rule)
	}
	for _, argument := range slices.Concat(call.Input, call.Context) {
		parts = append(parts, argument.Name+"="+argument.Text)
	}

	text := strings.ToLower(strings.Join(parts, "\n"))
	return !slices.ContainsFunc(words, func(word string) bool { return !strings.Contains(text, word) })
}

// takeTurns reorders calls that are oldest first, so that no agent can push the others off the first page.
func takeTurns(calls []*operate.PendingCall) {
	counts := map[[2]string]int{}
	turns := map[*operate.PendingCall]int{}
	for _, call := range calls {
		agent := [2]string{call.Owner, cmp.Or(call.Name, call.AgentID)}
		turns[call] = counts[agent] / cardsPerTurn
		counts[agent]++
	}
	slices.SortStableFunc(calls, func(a, b *operate.PendingCall) int { return turns[a] - turns[b] })
}

// confirmations says what was just decided. An address has only the key of one, so no link can make one up.
type confirmations struct {
	mu    sync.Mutex
	byKey map[string]confirmation
}

type confirmation struct {
	Text string
	Call []piece
	at   time.Time
}

const confirmedFor = 5 * time.Minute // a confirmation quotes arguments, which may be erased

// add returns the key of the confirmation of a decision.
func (c *confirmations) add(call *operate.PendingCall, choice operate.Choice) string {
	done := map[operate.Choice]string{
		operate.ApproveOnce:   "Approved once",
		operate.ApproveFor:    "Approved for an hour",
		operate.ApproveAlways: "Approved, and always in this project",
		operate.DenyCall:      "Denied",
		operate.ReportCall:    "Denied and reported",
		operate.EndApproval:   "Revoked",
	}
	if len(call.Missing) > 1 {
		done[operate.ApproveOnce] = "Signed, but others must sign too"
	}
	text := fmt.Sprintf("%s: request %s by %s", done[choice], call.ID, call.Agent())

	c.mu.Lock()
	defer c.mu.Unlock()
	maps.DeleteFunc(c.byKey, func(_ string, old confirmation) bool { return time.Since(old.at) > confirmedFor })

	key := rand.Text()
	c.byKey[key] = confirmation{Text: text, Call: splitCommand(call.Summary, ""), at: time.Now()}
	return key
}

// find returns nil unless a key is of a recent decision.
func (c *confirmations) find(key string) *confirmation {
	c.mu.Lock()
	defer c.mu.Unlock()
	if found := c.byKey[key]; time.Since(found.at) < confirmedFor {
		return &found
	}
	return nil
}
