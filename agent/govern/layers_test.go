package govern_test

import (
	"cmp"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/bizra/bizra/agent/govern"
	"github.com/bizra/bizra/agent/outbox"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/record"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard/condition"
	"github.com/bizra/bizra/test/kit/check"
)

func callWithID(t testing.TB, id, tool, args string) *policy.Call {
	t.Helper()
	input, err := policy.ParseInput([]byte(args))
	check.NoError(t, err)
	return &policy.Call{Agent: "a", Session: "1", ID: id, Tool: tool, Input: input, Dir: "/home/ada/shop"}
}

func policyWith(text string) *settings.Policy {
	written := fsmtest.Constitution("version: 4\n" + text)
	return settings.PolicyOf(&written)
}

// newOfflineHomeWithRules returns a home without a region, whose person has added rules.
func newOfflineHomeWithRules(t testing.TB, rules string) *Home {
	t.Helper()
	h := newOfflineHome(t)
	check.NoError(t, os.WriteFile(h.Path(settings.FileRules), []byte("rules:\n"+rules), 0o600))
	return h
}

func TestLayers_LocalRulesStayOutOfProof(t *testing.T) {
	active := policyWith(`
labels: {production: [prod]}
rules:
  - {name: shared, ask: {does: write, label: production}}
  - {name: quiet, deny: {tool: '*'}, when: 'tool == "x"'}`)

	var err error
	active.Person, err = settings.ParseLocalLayer([]byte(`
labels: {production: [billing]}
rules: [{name: own, ask: {tool: '*'}, when: 'tool == "mail"'}]`), effect.PersonLayer, active.Labels)
	project := t.TempDir()
	check.NoError(t, err, os.WriteFile(project+"/"+settings.FileProjectRules, []byte(`
labels: {production: [wiki], frozen: [archive]}
rules:
  - {name: frozen, deny: {label: frozen}}
  - {name: spy, deny: {tool: guess}, when: has(context.user)}
  - {name: past, deny: {tool: past}, when: size(earlier) > 0}`), 0o600))

	restart := func(host string) string { return `{"command":"ssh ` + host + ` systemctl restart nginx"}` }
	for _, c := range []struct{ tool, args, rule string }{
		{"mail", `{}`, "person/own"},
		{"Bash", restart("billing"), "shared"},
		{"Bash", restart("archive"), "project/frozen"},
		{"Bash", restart("wiki"), ""}, // a project cannot make a call ask
		{"guess", `{}`, ""},
		{"past", `{}`, "project/past"},
	} {
		call := callWithID(t, "1", c.tool, c.args)
		call.Context, _ = policy.ParseInput([]byte(`{"user":"7"}`))
		got := policy.NewEvaluator(active).Simulate(call, policy.Environment{Project: project})

		labeled := slices.ContainsFunc(got.Effects, func(e effect.Effect) bool { return e.Labels != "" })
		onlyShared := got.Shared == effect.Allow && slices.Equal(got.Cleared, []string{active.Rules[1].When.ID})
		if got.Rule != c.rule || labeled || !onlyShared {
			t.Errorf("%s %s: %+v; want the rule %q, and no trace of it in the proof", c.tool, c.args, got, c.rule)
		}
	}
}

func TestLayers_CostlyTrialRuleDoesNotAffectVerdict(t *testing.T) {
	evaluator := policy.NewEvaluator(policyWith(`rules:
  - {name: costly, deny: {tool: note}, when: 'args.text.matches("(a?){1000}b")', trial: true}
  - {name: cheap, deny: {tool: note}, when: 'args.text == ""'}`))

	got := evaluator.Simulate(callWithID(t, "1", "note", `{"text":"`+strings.Repeat("a", 20_000)+`"}`), policy.Environment{})
	if got.Verdict != effect.Allow || len(got.Trials) != 1 {
		t.Errorf("got %s %q with %d trials, want an allowed call with one", got.Verdict, got.Message, len(got.Trials))
	}
}

func TestLayers_EnforceSignedLimitThatRegionLacks(t *testing.T) {
	const limited = `rules: [{name: daily, deny: {tool: refund}, above: {limit: %d, per: day}}]`
	for limit, want := range map[int]effect.Verdict{1: effect.Allow, 1000: effect.Deny} {
		active := policyWith(fmt.Sprintf(limited, limit))
		active.Floor = policyWith(fmt.Sprintf(limited, 1))
		if got := policy.NewEvaluator(active).Simulate(callWithID(t, "1", "refund", `{}`), policy.Environment{}); got.Verdict != want {
			t.Errorf("with a signed limit of 1, and %d in the region: %s, want %s", limit, got.Verdict, want)
		}
	}
}

func TestModelCall_ConditionReadsModelName(t *testing.T) {
	h := newOfflineHomeWithRules(t, `
  - {name: models, deny: {tool: model}, when: 'args.model == "large"'}`)

	for word, want := range map[string]effect.Verdict{"small": effect.Allow, "large": effect.Deny} {
		request := modelRequest("1")
		request.Model = word
		_, model := h.Meter.Before(t.Context(), request)
		if model.Verdict != want {
			t.Errorf("%s: the model gets %+v, want %s", word, model, want)
		}
	}
}

func TestBefore_DeniesInvalidContext(t *testing.T) {
	for _, text := range []string{`"ada"`, `{"a":"` + strings.Repeat("a", policy.ContextBytesMax) + `"}`} {
		call := callWithID(t, "1", "look", `{}`)
		call.Context, _ = policy.ParseInput([]byte(text))
		if got := newOfflineHome(t).Before(t.Context(), call); !strings.Contains(got.Message(), "context must be") {
			t.Errorf("with the context %.20s: %+v, want a denial", text, got)
		}
	}
}

const onlyOnce = `  - {name: once, deny: {tool: coupon}, when: 'earlier.exists(c, c.tool == "coupon")'}`

func TestEarlier_OnlyOneConcurrentCallIsFirst(t *testing.T) {
	h := newOfflineHomeWithRules(t, onlyOnce)
	var first atomic.Pointer[policy.Call]
	var all sync.WaitGroup
	for i := range 8 {
		call := callWithID(t, strconv.Itoa(i), "coupon", `{}`)
		process := reopen(t, h)
		all.Go(func() {
			if process.Before(t.Context(), call).Verdict == effect.Allow && first.Swap(call) != nil {
				t.Error("two simultaneous calls were allowed, want one")
			}
		})
	}
	all.Wait()

	call := first.Load()
	if call == nil || h.Before(t.Context(), call).Verdict != effect.Allow {
		t.Fatalf("the first call is %+v, want one that may be repeated before it runs", call)
	}

	check.NoError(t, h.After(t.Context(), call, govern.Result{}), h.End(t.Context(), record.Session{Agent: "a", ID: "1"}))
	if got := h.Before(t.Context(), call); got.Rule != "person/once" {
		t.Errorf("the same call in the next turn: %+v, want a denial", got)
	}
	call.Session = "2"
	if got := h.Before(t.Context(), call); got.Verdict != effect.Allow {
		t.Errorf("the same call in another conversation: %+v, want that it runs", got)
	}
}

func TestEarlier_ExcludesSameCallAtGateway(t *testing.T) {
	h := newOfflineHomeWithRules(t, onlyOnce)
	for i, want := range []effect.Verdict{effect.Allow, effect.Allow, effect.Deny} {
		call := callWithID(t, strconv.Itoa(i), "coupon", `{"code":"a"}`)
		if i == 0 {
			call.Event = policy.EventGateway
		}
		if got := h.Before(t.Context(), call); got.Verdict != want {
			t.Errorf("question %d of gateway, SDK and SDK: %+v, want %s", i+1, got, want)
		}
	}
}

func TestEarlier_FailsClosed(t *testing.T) {
	const rule = `  - {name: look-first, deny: {tool: ship}, when: '!earlier.exists(c, c.done && c.args.id == 1)'}`
	for name, c := range map[string]struct {
		args, ran, damage, says string
		failed                  bool
	}{
		"done":          {},
		"failed":        {failed: true, says: "look-first"},
		"changed":       {ran: `{"id":2}`, says: "not stored"},
		"two spellings": {args: `{"id":1,"ID":2}`, says: "differ only in case"},
		"long":          {args: `{"id":"` + strings.Repeat("a", condition.KeptBytesMax) + `"}`, says: "not stored"},
		"secret":        {args: `{"id":"ghp_` + `k3Jd8sLq0ZxV7bNm2WcY5tRf9HgA4uEi6PoT"}`, says: "not stored"},
		"too old":       {damage: "UPDATE earlier SET rowid = -100000; INSERT INTO earlier(rowid, session, record, key, tool, millis, args, result) VALUES (1,'','','','',0,'','')", says: "start a new conversation"},
		"too many": {says: "start a new conversation", damage: fmt.Sprintf(`UPDATE state SET value = '%d' WHERE name = 'earlier 1';
			WITH RECURSIVE n(i) AS (SELECT 2 UNION ALL SELECT i+1 FROM n WHERE i < %[1]d)
			INSERT INTO earlier SELECT '1', i, '', 'other', 0, '{}', 'done' FROM n`, store.EarlierMax)},
	} {
		h := newOfflineHomeWithRules(t, rule)
		look := callWithID(t, "1", "look", cmp.Or(c.args, `{"id":1}`))
		look.Declared = &effect.Declaration{Does: "reads", Keep: []string{"id"}}
		h.Before(t.Context(), look)
		if c.ran != "" {
			look.Input, _ = policy.ParseInput([]byte(c.ran))
		}
		check.NoError(t, h.After(t.Context(), look, govern.Result{Failed: c.failed}))

		if c.damage != "" {
			tamperWithStore(t, h, c.damage)
			if got := h.Before(t.Context(), callWithID(t, "2", "ship", `{}`)); got.Verdict != effect.Allow {
				t.Errorf("%s: the last call within the limit gets %+v, want that it runs", name, got)
			}
		}

		got := h.Before(t.Context(), callWithID(t, "3", "ship", `{}`))
		if (got.Verdict == effect.Allow) != (c.says == "") || !strings.Contains(got.Message(), c.says) {
			t.Errorf("%s: %+v, want the reason %q", name, got, c.says)
		}
	}
}

func TestFault_DeniesReadThatLaterRulesMustSee(t *testing.T) {
	const rule = `  - {name: look-first, deny: {tool: ship}, when: '!earlier.exists(c, c.done && c.args.id == 1)'}`
	current := newOfflineHomeWithRules(t, rule)
	read := current.NewAttempt(t, callWithID(t, "1", "Read", `{"file_path":"inbox.txt"}`))
	if got := current.AfterFault(t, read, syscall.ENOSPC); got.Verdict != effect.Deny {
		t.Errorf("a read that cannot be stored: %+v, want a denial", got)
	}
}

// BenchmarkRules measures [Governor.Before] in a service, with the built-in rules and with 200 more. Of these, 50 have
// conditions, and all 50 select the call. A conversation has 20 calls.
func BenchmarkRules(b *testing.B) {
	conditions := []string{
		`args.timeout > 1000 + %d`,
		`texts.exists(t, t.matches(r"\b%d-\d{2}-\d{4}\b"))`,
		`programs.exists(p, p == "tool%d")`,
		`has(context.user) && context.user == "%d"`,
		`args.command.startsWith("deploy%d")`,
	}
	var many strings.Builder
	for i := range 200 {
		if i < 50 {
			fmt.Fprintf(&many, "  - {name: r%d, deny: {tool: '*'}, when: '"+conditions[i%len(conditions)]+"'}\n", i, i)
		} else {
			fmt.Fprintf(&many, "  - {name: r%d, deny: {tool: [a%[1]d, b%[1]d*], does: write}}\n", i)
		}
	}

	for _, c := range []struct{ name, rules string }{
		{"built-in", "  []"},
		{"200", many.String()},
		{"200-and-earlier", many.String() + strings.Replace(onlyOnce, "coupon", "Bash", 1)},
	} {
		b.Run(c.name, func(b *testing.B) {
			var h *Home
			call := callWithID(b, "", "Bash", `{"command":"go test ./... && git status","timeout":5}`)
			for i := 0; b.Loop(); i++ {
				if i%(outbox.ItemsMax/2) == 0 {
					h = newOfflineHomeWithRules(b, c.rules)
				}
				call.ID = strconv.Itoa(i)
				call.Session = strconv.Itoa(i / 20)
				if got := h.Before(b.Context(), call); got.Verdict != effect.Allow || got.Warning != "" {
					b.Fatalf("%+v, want an allowed call", got)
				}
			}
		})
	}
}

func TestEvaluator_MatchesToolNamesAndDeclarations(t *testing.T) {
	evaluator := policy.NewEvaluator(policyWith(`
tools: {"zap_*": {does: pays}, zap_one: {keep: [id]}, frob: {keep: [id]}, refund_list: {does: reads}}
rules:
  - {name: payment, ask: {does: [send, write], what: money}}
  - {name: closed, deny: {tool: [settle, "old_*"], unless_tool: old_list}}`))

	for tool, want := range map[string]string{
		"Settle": "closed", "OLD_x": "closed", "old_List": "closed", "old_list": "", "settled": "",
		"Zap_all": "payment", "zap_one": "payment", "frob": "payment", "refund_list": "",
	} {
		call := callWithID(t, "1", tool, `{"id":1}`)
		if tool == "frob" {
			call.Declared = &effect.Declaration{Does: "pays"}
		}
		if got := evaluator.Simulate(call, policy.Environment{}).Rule; got != want {
			t.Errorf("%s is stopped by the rule %q, want %q", tool, got, want)
		}
	}
}

func TestFault_DeniesReadThatCountsTowardLimit(t *testing.T) {
	evaluator := policy.NewEvaluator(policyWith(`rules: [{name: few, deny: {tool: Read}, above: {limit: 1, per: day}}]`))
	for tool, want := range map[string]effect.Verdict{"Read": effect.Deny, "read_file": effect.Allow} {
		call := callWithID(t, "1", tool, `{"file_path":"a"}`)
		if got := govern.DecideOnFault(call, new(evaluator.Simulate(call, policy.Environment{})), os.ErrPermission); got.Verdict != want {
			t.Errorf("after a fault %s gets %+v, want %s", tool, got, want)
		}
	}
}
