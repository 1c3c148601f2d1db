package modelcall

import (
	"cmp"
	"fmt"
	"sync"

	"github.com/bizra/bizra/agent/approval"
	"github.com/bizra/bizra/agent/internal/redact"
	"github.com/bizra/bizra/agent/models"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard/secret"
)

// rules is [govern.Review.Evaluate].
type rules func(...effect.Effect) *policy.Ruling

// evaluateTier evaluates a request without secrets. Its effect is to send files, with the label of the tier.
func evaluateTier(apply rules, tier string) *policy.Ruling {
	label := effect.Labels("model-" + tier)
	sent := effect.Effect{Does: effect.Send, What: effect.Files, Where: effect.Local, Labels: label}
	if tier == models.Pool {
		sent.Where = effect.Remote
	}

	ruled := apply(sent)
	if ruled.Verdict != effect.Allow {
		ruled.Part = "a request to tier " + tier
	}
	return ruled
}

// evaluate evaluates a request. It also sends a secret, if it has one and a rule is against that.
func evaluate(apply rules, request *Request) *policy.Ruling {
	ruled := evaluateTier(apply, request.Tier)
	sent := ruled.Effects[0]
	leaked := sent
	leaked.What = effect.Secret
	if ruled.Verdict == effect.Deny || apply(leaked).Verdict == effect.Allow {
		return ruled
	}

	found, complete := secret.InJSON(request.Body)
	if len(found) == 0 {
		return ruled
	}

	ruled = apply(sent, leaked)
	ruled.Part = "a request with a secret (" + found[0].Kind + ") to tier " + request.Tier
	ruled.Message += " Every request resends the whole conversation, " +
		"so remove the secret from it or start a new conversation."
	if complete {
		ruled.Secrets = found
	}
	return ruled
}

// secretFinder returns a function that says where a secret is in the request. That is not in the ruling, because the
// names of files must stay out of the ledger.
func (r *Request) secretFinder() func(value string) string {
	places := sync.OnceValue(r.locateSecrets)
	return func(value string) string { return cmp.Or(places()[value], "the request, outside its messages") }
}

// locateSecrets returns the first place of each secret in the conversation, by its value.
func (r *Request) locateSecrets() map[string]string {
	places := map[string]string{}
	if r.Parts == nil {
		return places
	}

	for name, text := range r.Parts {
		all, _ := secret.InJSON(text) // the search of the whole request was complete
		for _, found := range all {
			if places[found.Value] == "" {
				part := redact.OneLine(name, approval.PlaceBytesMax)
				places[found.Value] = fmt.Sprintf("line %d of %s", found.Line, part)
			}
		}
	}
	return places
}
