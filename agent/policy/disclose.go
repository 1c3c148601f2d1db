package policy

import (
	"crypto/rand"
	"encoding/json"
	"slices"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/internal/redact"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard"
	"github.com/bizra/bizra/guard/condition"
	"github.com/bizra/bizra/guard/leaderanalysis"
	"github.com/bizra/bizra/guard/secret"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/outcome"
)

// The region adds to what a proof declares: the effect that the constitution declares for the tool, and what the leader
// finds in the input without a disk. The guard adds the same before it decides, and signs the union. Otherwise a call
// could run, and then be denied.

// RecordedBytesMax is the longest text in a full record.
const RecordedBytesMax = 32 << 10

// ruleDisclose takes the place of a rule's name if a call is denied because its input cannot be sent.
const ruleDisclose = "fate/disclose"

// directories are the working, home and project directories that a step discloses together with its input.
type directories struct {
	Dir     string `json:"dir"`
	Home    string `json:"home"`
	Project string `json:"project"`
}

// Disclosure is what the region gets of a call's input. The zero value is a private input.
type Disclosure struct {
	Input, Directories string // canonical JSON; Directories may be ""
	Masked             bool   // Input has placeholders for secrets
	Obstacle           string // why the input cannot be sent

	required bool              // the constitution's disclose selects the call
	analysis *outcome.Analysis // as the leader will make it; nil for a private input
}

// predictRegion returns what the region will receive of a call's input, and the findings that it will add to the
// guard's.
func (e *Evaluator) predictRegion(about *subject, findings []guard.Finding) (sent Disclosure, added []guard.Finding) {
	if about.isMemory {
		return Disclosure{}, nil
	}

	declared := e.regionPolicy.Tools.Find(about.Tool)
	evidence := effect.Evidence{Signed: guard.Effects(findings), Declared: declared, Complete: true}
	evidence.Rules = e.regionPolicy.Rules
	ifPrivate := effect.Call{Who: about.who, Tool: about.Tool, Effects: effect.Union(evidence.Signed, evidence.Added())}
	required := effect.AnySelects(e.disclosureMatchesFor(about.who), ifPrivate) ||
		effect.NeedsInput(e.regionPolicy.Rules, ifPrivate)

	// The input of a dry run is needed too, because the region treats a call as one only if the leader sees it.
	needed := required || (declared != nil && guard.IsDryRun(declared, leaderanalysis.Arguments(about.Args)))
	if needed || (e.policy.SendsInput && about.Tool != effect.ModelTool) {
		sent = e.prepareDisclosure(about, evidence.Signed, needed)
	}
	sent.required = required

	if sent.analysis != nil {
		evidence.Found = sent.analysis.Effects
		evidence.DryRun = sent.analysis.DryRun
	}
	for _, one := range evidence.Added() {
		added = append(added, guard.Finding{Effect: one})
	}
	return sent, added
}

// disclosureMatchesFor returns the selectors under the constitution's disclose that can apply to an agent. who is nil
// if the agent is unknown.
func (e *Evaluator) disclosureMatchesFor(who *effect.Who) []effect.Match {
	if who != nil || e.policy.Standalone {
		return e.policy.Disclose
	}

	// An unknown agent could be anybody. But a workstation must not send all its inputs only because it is offline.
	return slices.DeleteFunc(slices.Clone(e.policy.Disclose), func(match effect.Match) bool {
		return slices.Equal(match.Who, []string{effect.Unattended})
	})
}

// prepareDisclosure prepares the input of a call for the region, and analyzes it as the leader will. An input with a
// secret or a memory is sent only if it is needed, and then masked. If it cannot be sent, the result has only the
// obstacle.
func (e *Evaluator) prepareDisclosure(about *subject, signed []effect.Effect, needed bool) Disclosure {
	sent := Disclosure{Input: about.Args.Canonical()}
	if needed && len(sent.Input) <= attachment.TextBytesMax {
		if text := MaskInput(about.Tool, about.Args, signed); string(text) != sent.Input {
			masked, _ := ParseInput(text) // it was valid before
			sent.Masked = masked.Canonical() != sent.Input
			sent.Input = masked.Canonical()
		}
	}
	if obstacle := findInputObstacle(about, sent.Input, needed); obstacle != "" {
		return Disclosure{Obstacle: obstacle}
	}

	if about.directories != (directories{}) {
		dirs, _ := ParseInput(homefile.Marshal(about.directories)) // it has only strings
		if FindObstacle(dirs.Canonical(), RecordedBytesMax/2, false) == "" {
			sent.Directories = dirs.Canonical()
		}
	}

	// The region rejects an input that has digests in place of its arguments.
	if attachment.HidesArguments(sent.Input) {
		return Disclosure{Obstacle: "looks like a digest"}
	}

	// The leader must be able to read the input, and masking must not hide an amount or an argument from its rules.
	sent.analysis = e.analyzeAsLeader(about, signed, &sent)
	switch {
	case needed && sent.analysis.Gap == outcome.GapUnreadable:
		return Disclosure{Obstacle: "is empty or unreadable"}
	case sent.Masked && masksAmount(about.Args, sent.analysis.Amounts):
		return Disclosure{Obstacle: ObstacleSecret}
	case sent.Masked && e.masksCondition(about, signed, &sent):
		return Disclosure{Obstacle: "contains a secret in an argument that a rule reads"}
	}
	return sent
}

// findInputObstacle is [FindObstacle] for a call's input. A needed input is already masked, and may be larger.
func findInputObstacle(about *subject, text string, needed bool) string {
	_, isAboutMemories := redact.WithoutMemories(about.Tool, leaderanalysis.Arguments(about.Args))
	switch {
	case !needed:
		return FindUnmaskedObstacle(about.Args, isAboutMemories)
	case isAboutMemories:
		// The masked text may still name the command, but no longer has the memory.
		return findSizeOrSecretObstacle(text, attachment.TextBytesMax)
	default:
		return FindObstacle(text, attachment.TextBytesMax, false)
	}
}

// MaskArguments returns the JSON of a call's arguments as an approver may see it.
func MaskArguments(text []byte, effects []effect.Effect) json.RawMessage {
	if len(text) > 0 && isExactPayment(string(text), effects) {
		return maskPasswords(text)
	}
	return redact.MaskedInFull(text)
}

// MaskContext returns the JSON of a call's context as the region may show it. It keeps IDs, because an operator finds a
// customer's calls by them.
func MaskContext(text []byte, effects []effect.Effect) json.RawMessage {
	if len(text) > 0 && isExactPayment(string(text), effects) {
		return maskPasswords(text)
	}
	return redact.MaskedExceptIDs(text)
}

// isExactPayment reports whether a text belongs to a payment, and has no certain secret. Only its passwords are then
// masked, because an approver must see which payment it is, and a server that requires proof compares the arguments.
func isExactPayment(text string, effects []effect.Effect) bool {
	return effect.MovesMoney(effects) && findSizeOrSecretObstacle(text, attachment.TextBytesMax) == ""
}

// MaskInput returns the JSON of a tool's input without secrets and the words of memories.
func MaskInput(tool string, input pci.Value, effects []effect.Effect) []byte {
	if text := input.Canonical(); isExactPayment(text, effects) {
		return maskPasswords([]byte(text))
	}
	if rest, isAboutMemories := redact.WithoutMemories(tool, leaderanalysis.ExactArguments(input)); isAboutMemories {
		return redact.MaskedInFull(homefile.Marshal(rest))
	}
	return redact.MaskedInFull([]byte(input.Canonical()))
}

// analyzeAsLeader predicts the leader's analysis of a disclosure. It builds only the fields of the step that the leader
// reads.
func (e *Evaluator) analyzeAsLeader(about *subject, signed []effect.Effect, sent *Disclosure) *outcome.Analysis {
	var attachments []attachment.Attachment
	attach := func(text string) json.RawMessage {
		salted := attachment.Attachment{Text: text}
		_, _ = rand.Read(salted.Salt[:]) // it never fails

		digest, err := salted.Digest()
		if err != nil { // the text is empty or too long, so the step lacks the field too
			return nil
		}
		attachments = append(attachments, salted)
		return digest.AppendCanonical(nil)
	}

	step := struct {
		To          string          `json:"to"`
		Tool        string          `json:"tool,omitempty"`
		Input       json.RawMessage `json:"input,omitempty"`
		Directories json.RawMessage `json:"directories,omitempty"`
		Effects     []effect.Effect `json:"effects,omitzero"`
	}{
		To: "computing", Tool: about.Tool, Effects: signed,
		Input: attach(sent.Input), Directories: attach(sent.Directories),
	}

	data, _ := ParseInput(homefile.Marshal(&step)) // it was just encoded
	return e.analyzer().Analyze(data, attachments, about.Now.UnixMicro())
}

// masksCondition reports whether the leader would clear a condition only because of the masks. The region would then
// skip that rule, and not count the call toward its limit.
func (e *Evaluator) masksCondition(about *subject, signed []effect.Effect, sent *Disclosure) bool {
	if len(sent.analysis.Cleared) == 0 {
		return false
	}

	original := &Disclosure{Input: about.Args.Canonical(), Directories: sent.Directories}
	unmasked := e.analyzeAsLeader(about, signed, original)
	return unmasked == nil || slices.ContainsFunc(sent.analysis.Cleared, func(id string) bool {
		return slices.Contains(unmasked.Held, id)
	})
}

// masksAmount reports whether the leader would miss an amount that the guard signs.
func masksAmount(args pci.Value, analyzed []outcome.Amount) bool {
	return slices.ContainsFunc(analyzed, func(found outcome.Amount) bool {
		amount, err := condition.Amount(args, found.Argument)
		return err == nil && amount != found.Millionths
	})
}

// Results of [FindObstacle]. Each continues the words "the text".
const (
	ObstacleSize   = "does not fit in a proof"
	ObstacleSecret = "contains a secret" //nolint:gosec // a message, not a credential
	obstacleMemory = "may contain a memory"
)

// FindObstacle says why a text cannot be an attachment, or returns "". private says that the text may quote a memory.
func FindObstacle(text string, bytesMax int, private bool) string {
	if private || (len(text) <= bytesMax && redact.MentionsMemory(text)) {
		return obstacleMemory
	}
	return findSizeOrSecretObstacle(text, bytesMax)
}

// FindUnmaskedObstacle is [FindObstacle] for an unmasked input or output, in which a password is an obstacle too.
func FindUnmaskedObstacle(value pci.Value, private bool) string {
	text := value.Canonical()
	obstacle := FindObstacle(text, RecordedBytesMax, private)
	if obstacle == "" && (hasPassword([]byte(text), quotingDepthMax) || secret.FindPassword(text) != "") {
		return ObstacleSecret
	}
	return obstacle
}

// findSizeOrSecretObstacle is [FindObstacle] without the check for memories.
func findSizeOrSecretObstacle(text string, bytesMax int) string {
	switch {
	case len(text) > bytesMax:
		return ObstacleSize
	case secret.Contains(text) || redact.NodeRefuses(text):
		return ObstacleSecret
	default:
		return ""
	}
}
