package gateway

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"strings"
	"time"

	"github.com/bizra/bizra/agent/hook/agentcli"
	"github.com/bizra/bizra/agent/models/dialect"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/record"
)

// learnedMax limits the texts that the gateway recognizes. It passes a forgotten one to the governor again.
const learnedMax = 1 << 16

// textKey names a text of a session. It changes daily, because the governor forgets idle conversations.
type textKey [sha256.Size]byte

func (x *exchange) keyOf(tool string, content []byte) textKey {
	digest := sha256.New()
	fmt.Fprintf(digest, "%d %q %q ", time.Now().YearDay(), x.session, tool)
	digest.Write(content)
	return textKey(digest.Sum(nil))
}

// reportNewTexts tells the governor the prompts and results of a request. Each request repeats the conversation, so it
// skips those that it has told before.
func (g *gateway) reportNewTexts(x *exchange, request *dialect.Request) error {
	ctx := context.WithoutCancel(x.r.Context())
	for _, text := range request.History() {
		learn := g.reportPrompt
		if text.IsResult {
			learn = g.reportResultText
		}
		if err := learn(ctx, x, text); err != nil {
			return err
		}
	}
	return nil
}

func (g *gateway) reportPrompt(ctx context.Context, x *exchange, text dialect.Text) error {
	// A model writes the prompt of a subagent.
	if cmp.Or(x.r.Header.Get("X-Claude-Code-Agent-Id"), x.r.Header.Get("X-Openai-Subagent")) != "" {
		return nil
	}

	message := strings.TrimSpace(text.Plain())
	return g.reportOnce(x.keyOf("", []byte(message)), func() error {
		typed := agentcli.TypedText(message)
		if typed == "" {
			return nil
		}
		return g.governor.Prompt(ctx, record.Session{Agent: x.token.Agent, ID: x.session}, typed)
	})
}

func (g *gateway) reportResultText(ctx context.Context, x *exchange, text dialect.Text) error {
	// An unknown tool counts as outside, so that is safe for a name that the governor would refuse.
	call := x.toolCall("")
	call.Tool = text.Call.Name
	if call.Tool == "" || len(call.Tool) > agentcli.NameBytesMax {
		call.Tool = "an earlier call"
	}

	return g.reportOnce(x.keyOf(call.Tool, text.Content), func() error {
		call.MCP = agentcli.ReadToolName(call.Agent, call.Tool, call.Dir)
		call.Input, _ = policy.ParseInput(text.Call.Arguments) // null for a free text
		return g.governor.TrackOutput(ctx, &call, text.Content)
	})
}

// reportOnce calls tell, unless that has succeeded for the key before.
func (g *gateway) reportOnce(key textKey, tell func() error) error {
	if _, isLearned := g.learned.Get(key); isLearned {
		return nil
	}
	if err := tell(); err != nil {
		return err
	}
	g.learned.Add(key, struct{}{})
	return nil
}

// ignoreEchoes keeps the sentences in a call from becoming a prompt. If the tool is another agent, they come back as
// its user's message.
func (g *gateway) ignoreEchoes(x *exchange, call *policy.Call) {
	for _, argument := range call.Input.Fields() {
		if text := strings.TrimSpace(argument.Value.String()); strings.Contains(text, " ") {
			g.learned.Add(x.keyOf("", []byte(text)), struct{}{})
		}
	}
}
