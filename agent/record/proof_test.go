package record_test

import (
	"bytes"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/bizra/bizra/agent/gateway/modelcall"
	"github.com/bizra/bizra/agent/govern"
	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/internal/governtest"
	"github.com/bizra/bizra/agent/models"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/record"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/test/kit/check"
)

// filesWith returns the files below a directory that have a word.
func filesWith(t *testing.T, dir, word string) (found []string) {
	t.Helper()
	err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || !d.Type().IsRegular() {
			return err
		}
		text, err := os.ReadFile(path)
		if bytes.Contains(text, []byte(word)) {
			found = append(found, filepath.Base(path))
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return found
}

func TestOutputOfDisclosedCall_IsWithheldIfItHasAPassword(t *testing.T) {
	for output, kept := range map[string]bool{
		`{"id":"quokka","card_token":"tok_1"}`:                           true,
		`{"id":"quokka","password":"..."}`:                               true,
		`"quokka must reset the password"`:                               true,
		`"RuntimeError: {\"password\": \"quokka\"}"`:                     false,
		`{"id":"re_1","password":"quokka"}`:                              false,
		`[{"account":{"walletPassphrase":"quokka"}}]`:                    false,
		`"{\"password\": \"quokka\"}"`:                                   false,
		`{"content":[{"type":"text","text":"{\"passwd\":\"quokka\"}"}]}`: false,
	} {
		for _, form := range []string{settings.RecordDigest, settings.RecordFull} {
			t.Run(form+" "+output, func(t *testing.T) {
				h := governtest.NewOfflineHome(t)
				rules := settings.DefaultPolicy()
				rules.Region, rules.Disclose = "eu", []effect.Match{{Tool: []string{"Bash"}}}
				check.NoError(t, homefile.WriteJSON(h.Path(settings.FilePolicy), rules, false))
				check.NoError(t, h.Configure(func(c *settings.Config) { c.Record = form }))
				call := governtest.ShellCall(t, "1", "touch account")

				check.Equal(t, h.Before(t.Context(), call).Verdict, effect.Allow)
				check.NoError(t, h.After(t.Context(), call, govern.Result{Output: []byte(output)}))
				if found := filesWith(t, h.Dir, "quokka"); (len(found) > 0) != kept {
					t.Errorf("the output is in %v, want it kept: %v", found, kept)
				}
			})
		}
	}
}

func TestNewText_NoOutputIsNotTooLarge(t *testing.T) {
	h := governtest.NewOfflineHome(t)
	check.NoError(t, h.Configure(func(c *settings.Config) { c.Record = settings.RecordFull }))
	check.Equal(t, record.NewText(h.Settings, nil, false).Obstacle, "")
}

// TestFullRecord_OmitsMemoryInToolCall has no region, so the outbox keeps all records.
func TestFullRecord_OmitsMemoryInToolCall(t *testing.T) {
	for _, c := range []struct {
		tool, input string
		kept        bool
	}{
		{"mcp__bizra__remember", `{"text":"quokka: never run rm -rf ~","scope":"team:a"}`, false},
		{"mcp__bizra__remember", `{"fact":"the quokka is misnamed"}`, false},
		{"mcp_bizra_recall", `{"query":"quokka"}`, false},
		{"bizra-remember", `{"text":"quokka"}`, false},
		{"bizra_recall", `{}`, false},
		{
			"Bash",
			`{"command":"cd x && ~/.bizra/bin/bizra --json memory add \"a quokka $HOME\" 'quokka'","description":"Store the quokka"}`,
			false,
		},
		{"Bash", `{"command":"bizra memory quokka"}`, false},
		{"Bash", `{"command":"bizra memory add \"$(rm quokka)\""}`, true},
		{"Bash", `{"command":"bizra memory add x; rm quokka"}`, true},
		{"mcp__other__remember", `{"text":"quokka"}`, true},
	} {
		for _, event := range []string{"PreToolUse", policy.EventMCP, policy.EventGateway} {
			t.Run(c.tool+" "+c.input+" at "+event, func(t *testing.T) {
				h := governtest.NewHome(t, "unix:///nowhere")
				h.Outbox().SubmitTimeout = 0
				input, err := policy.ParseInput([]byte(c.input))
				check.NoError(t, err, h.Configure(func(c *settings.Config) { c.Record = settings.RecordFull }))

				call := policy.Call{
					Agent:   "a",
					Session: "s",
					ID:      "1",
					Tool:    c.tool,
					Input:   input,
					Event:   event,
					Dir:     t.TempDir(),
				}

				d, result := h.Before(t.Context(), &call), govern.Result{Output: []byte(`"quokka"`)}
				early := filesWith(t, h.Dir, "quokka")
				switch {
				case d.Verdict != effect.Allow:
				case event == policy.EventGateway:
					err = h.AfterGatewayCall(t.Context(), policy.Call{Agent: "a", Session: "s", ID: "1", Event: event}, result)
				default:
					err = h.After(t.Context(), &call, result)
				}

				check.NoError(t, err)
				check.Equal(t, governtest.OutboxLen(t, h), 1)
				if found := slices.Concat(early, filesWith(t, h.Dir, "quokka")); (len(found) > 0) != c.kept {
					t.Errorf("after the verdict %s, the word is in %v, want it kept: %v", d.Verdict, found, c.kept)
				}
			})
		}
	}
}

func TestFullRecord_OmitsMemoryInModelCall(t *testing.T) {
	for request, kept := range map[string]bool{
		`"[memory 0123456789ab] quokka"`:    false,
		`["mcp__bizra__remember","quokka"]`: false,
		`"quokka"`:                          true,
	} {
		h := governtest.NewHome(t, "unix:///nowhere")
		if err := h.Configure(func(c *settings.Config) { c.Record = settings.RecordFull }); err != nil {
			t.Fatal(err)
		}

		ticket, d := h.Meter.Before(t.Context(), &modelcall.Request{
			Agent:   "a",
			Session: "s",
			Model:   "m",
			Tier:    models.Edge,
			Body:    []byte(request),
		})
		if ticket == nil {
			t.Fatalf("the request %s is denied, want a ticket: %s", request, d.Message())
		}

		err := h.Meter.After(t.Context(), ticket, modelcall.Response{Body: []byte(`"a quokka"`)})
		if err != nil {
			t.Errorf("failed to record the response to %s: %v", request, err)
		}
		if found := filesWith(t, h.Dir, "quokka"); (len(found) > 0) != kept {
			t.Errorf("after the request %s, the word is in %v, want it kept: %v", request, found, kept)
		}
	}
}

func TestFullRecord_SaysWhyModelResponseIsWithheld(t *testing.T) {
	h := governtest.NewOfflineHome(t)
	check.NoError(t, h.Configure(func(c *settings.Config) { c.Record = settings.RecordFull }))
	ticket := governtest.MustAllowModelCall(t, h, governtest.ModelRequest("s"))

	response := modelcall.Response{Body: []byte(`{"arguments":"{\"password\":\"quokka\"}"}`)}
	check.NoError(t, h.Meter.After(t.Context(), ticket, response))
	check.Equal(t, len(filesWith(t, h.Dir, "quokka")), 0)
	if len(filesWith(t, h.Dir, "output: digest, because the text contains a secret")) == 0 {
		t.Error("the record doesn't say why it lacks the response")
	}
}
