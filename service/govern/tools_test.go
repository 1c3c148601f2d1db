package govern

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm/effect"
	"github.com/bizra/bizra/guard"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/service/settings"
	"github.com/bizra/bizra/service/store"
	"github.com/bizra/bizra/test/kit/check"
)

const smallRefunds = "refund: {does: pays, labels: [{label: small, argument: amount, at_most: 100}]}\n"

func callOf(t *testing.T, tool, input string) *Call {
	t.Helper()
	v, err := ParseInput([]byte(input))
	succeed(t, err)
	return &Call{Agent: "bot", Session: "s", ID: store.NewID(), Tool: tool, Input: v, Folder: "/home/ada/shop"}
}

func TestToolsNeedASignature(t *testing.T) {
	h, key := signedHome(t, settings.Enforce)
	want := func(when string, small effect.Verdict, unsigned string) {
		t.Helper()
		wantVerdict(t, h, when, callOf(t, "refund", `{"amount":20}`), small)
		wantVerdict(t, reopen(t, h), when, callOf(t, "refund", `{"amount":20}`), small)
		wantVerdict(t, h, when, callOf(t, "refund", `{"amount":500}`), effect.Deny)
		if got := reopen(t, h).Unsigned(nil); (len(got) == 0) != (unsigned == "") || !strings.Contains(fmt.Sprint(got), unsigned) {
			t.Errorf("%s: unsigned are %v, want %q", when, got, unsigned)
		}
	}

	succeed(t, plant(h, settings.FileTools, smallRefunds))
	want("before the signature", effect.Deny, `"refund" is {"does":"pays"`)
	succeed(t, h.Reload(), h.Sign(key, nil, settings.SettingTools), plant(h, settings.FileTools, "# a comment\n"+smallRefunds))
	want("after it", effect.Allow, "")
	succeed(t, plant(h, settings.FileTools, "refund: {does: reads}"))
	want("after an edit", effect.Allow, `"refund" is {"does":"reads"}`)
	succeed(t, plant(h, settings.FileTools, "refund: {does: all}"), h.Reload())
	if err := h.Sign(key, nil, settings.SettingTools); err == nil {
		t.Error("an invalid file was signed")
	}

	want("with a fault", effect.Allow, `does is "all"`)
	succeed(t, os.Remove(h.Path(settings.FileTools)))
	want("after a deletion", effect.Allow, `"refund" is removed`)
	succeed(t, h.Reload(), h.Sign(key, nil, settings.SettingTools))
	want("after a signed deletion", effect.Deny, "")
}

func TestToolsWithoutAnApprover(t *testing.T) {
	h := offline(t)
	succeed(t, plant(h, settings.FileTools, "mcp__a__*: {does: pays}\nmcp__a__get_*: {does: reads}\nmcp__a__get_x: {arguments: {text: command}}"))
	for tool, rule := range map[string]string{
		"mcp__a__note":  "payment",
		"mcp__a__get_y": "",
		"mcp__a__get_x": "personal-files",
		"mcp__b__note":  "",
	} {
		c := callOf(t, tool, `{"text":"`+deniedCommand+`"}`)
		c.Declared = &guard.Declaration{Does: "changes"}
		p, err := reopen(t, h).Policy()
		succeed(t, err)
		if d, replayed := h.Before(t.Context(), c), NewJudge(p).JudgeCall(c, Machine{}); d.Rule != rule || replayed.Rule != rule {
			t.Errorf("%s: %+v, and %+v in a replay; want the rule %q", tool, d, replayed, rule)
		}
	}

	var most strings.Builder
	for i := range settings.ToolsMax {
		fmt.Fprintf(&most, "t%d: {}\n", i)
	}

	for text, fault := range map[string]string{
		"":                      "",
		most.String():           "",
		most.String() + "x: {}": "at most 1000",
		strings.Repeat("#", settings.ToolsBytesMax):   "",
		strings.Repeat("#", settings.ToolsBytesMax+1): "at most 1000",
		"a: {dose: reads}":                            "dose",
		"a: {}\na: {}":                                "already defined",
		"a: {}\n---\nb: {}":                           "second document",
	} {
		succeed(t, plant(h, settings.FileTools, text))
		if d := h.Before(t.Context(), callOf(t, "note", `{}`)); (d.Verdict == effect.Allow) != (fault == "") || !strings.Contains(d.Reason, fault) {
			t.Errorf("with the file %.30q: %+v, want the fault %q", text, d, fault)
		}
	}
}

// TestChangedToolEndsApprovals also checks what the log and the proof say about a declared tool.
func TestChangedToolEndsApprovals(t *testing.T) {
	check.E2E(t)

	n := region(t)
	h := newHome(t, n.URL)
	shop, _ := twoProjects(t)
	settle := func(amount, label, definition string) *Call {
		c := callOf(t, "settle", `{"amount":`+amount+`}`)
		c.Folder = shop
		c.Declared = &guard.Declaration{Does: "pays", Label: label}
		c.Definition = definition
		if label == "other" {
			c.Declared = &guard.Declaration{Does: "pays", Arguments: map[string]string{"q": "sql"}}
		}
		return c
	}

	w, err := h.Approvals().WaitingCall(h.Before(t.Context(), settle("5", "", "v1")).Approval)
	succeed(t, err)
	approve(t, n, h, w, false)
	operator, err1 := client.New(client.Config{URLs: []string{n.URL}})
	s, err2 := h.Approvals().NewStanding(w.Rule, w.RealProject, w.ToolVersion)
	succeed(t, err1, err2)
	for _, amount := range []string{"5", "6"} { // the call's own approval, then a standing one
		wantVerdict(t, h, "the same tool", settle(amount, "", "v1"), effect.Allow)
		wantVerdict(t, h, "another definition", settle(amount, "", "v2"), effect.Deny)
		wantVerdict(t, h, "another declaration", settle(amount, "other", "v1"), effect.Deny)
		if amount == "5" {
			succeed(t, h.Approvals().ApproveStanding(s, func(g client.Grant) (string, error) {
				r, err := operator.Approve(t.Context(), g, client.Operator(n.Operator))
				succeed(t, err)
				return "", r.Err()
			}))
		}
	}

	if r := logged(t, h)[0]; r.Declared == nil || r.Declared.Does != "pays" || r.Definition != "v1" || fmt.Sprint(r.Effects) != "[move money]" {
		t.Errorf("the log has %+v", r)
	}
	if !slices.ContainsFunc(ledger(t, n), func(p recordedProof) bool {
		meta := fmt.Sprint(p.data["meta"])
		return p.data["approval"] == w.Call && strings.Contains(meta, "definition:v1") && strings.Contains(meta, "does:pays")
	}) {
		t.Error("no proof of the approved call has its declaration and its definition")
	}
}

func TestTypoInToolsFileIsNamedPlainly(t *testing.T) {
	for text, want := range map[string]string{
		"refund:\n  dose: pays": "line 2: field dose not found: see",
		"refund: pays":          "line 1: the value is of the wrong kind: see",
	} {
		if _, err := settings.ParseDeclarations([]byte(text)); err == nil || !strings.HasPrefix(err.Error(), want) {
			t.Errorf("%q gives %v, want %q", text, err, want)
		}
	}
}
