package receipt

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"unicode/utf8"
)

const (
	chatPath = "/v1/chat/completions"

	// auditable lists the fields that an auditable request may have. With others, such as tools, stop or
	// response_format, llama.cpp leaves tokens out of its report, or chooses them in ways that an audit does not
	// repeat.
	auditable = "model messages stream stream_options max_tokens max_completion_tokens seed temperature top_p " +
		"top_k min_p logprobs top_logprobs user metadata store"
)

// planSampling returns the sampling for the receipt's request, and the request for llama.cpp. Its error says why the
// request allows no audit. The auditor calls it too, so a provider cannot choose either.
func (r *Receipt) planSampling() (Sampling, map[string]any, error) {
	var fields map[string]json.RawMessage
	if r.Path != chatPath || json.Unmarshal([]byte(r.Request), &fields) != nil {
		return Sampling{}, nil, errors.New("llama.cpp reports log probabilities only for Chat Completions")
	}

	body := map[string]any{}
	for _, name := range slices.Sorted(maps.Keys(fields)) {
		value := string(fields[name])
		oneChoice := name == "n" && value == "1"
		noPenalty := strings.HasSuffix(name, "_penalty") && value == "0"

		// A field with a neutral value changes nothing, so it does not prevent an audit.
		if value == "null" || value == "[]" || oneChoice || noPenalty {
			continue
		}
		if !slices.Contains(strings.Fields(auditable), name) {
			return Sampling{}, nil, fmt.Errorf("the request contains the field %.40q", name)
		}
		body[name] = fields[name]
	}

	if !hasOnlyText(fields["messages"]) {
		return Sampling{}, nil, errors.New("the request contains a message with non-text content")
	}

	number := func(name string, otherwise float64) float64 {
		_ = json.Unmarshal(fields[name], &otherwise)
		return otherwise
	}

	// Unless the request has a seed, it follows from the call's id.
	hash := sha256.Sum256([]byte(domain + r.Call))
	s := Sampling{Seed: binary.BigEndian.Uint32(hash[:]) >> 1, Temperature: max(number("temperature", 0.8), 0)}
	// llama.cpp takes the largest seed for "random".
	if seed := number("seed", -1); seed >= 0 && seed < math.MaxUint32 {
		s.Seed = uint32(seed)
	}

	topK := number("top_k", 0)
	topP := number("top_p", 1)
	minP := number("min_p", 0)
	if topK < 1 || topK > candidates {
		topK = candidates
	}

	s.Filtered = s.Temperature > 0 && (topK < candidates || topP < 1 || minP > 0)
	maps.Copy(body, map[string]any{
		"seed": s.Seed, "temperature": s.Temperature, "top_k": int(topK), "top_p": topP, "min_p": minP,
		"samplers": []string{"top_k", "top_p", "min_p", "temperature"}, "mirostat": 0, "dynatemp_range": 0,
		"logprobs": true, "top_logprobs": min(max(int(number("top_logprobs", 0)), candidates), 2*candidates),
	})

	return s, body, nil
}

// hasOnlyText reports whether all parts of the messages are text. The prompt's tokens leave out an image, so an honest
// response would differ. And the auditor's llama.cpp would fetch the URLs in a receipt.
func hasOnlyText(messages []byte) bool {
	var list []map[string]any
	if json.Unmarshal(messages, &list) != nil {
		return false
	}

	return !slices.ContainsFunc(list, func(message map[string]any) bool {
		parts, _ := message["content"].([]any)
		return slices.ContainsFunc(parts, func(p any) bool {
			part, _ := p.(map[string]any)
			return part["type"] != "text"
		})
	})
}

// Prepare returns the request to send to llama.cpp, with a seed and a demand for log-probabilities. The caller has set
// Consumer, Call, Model, Path and Request. It may still change the model's name and the limit of tokens in the result.
// A request that allows no audit is returned unchanged. The Server is nil if the backend is not llama.cpp.
func (s *Server) Prepare(r *Receipt) ([]byte, error) {
	if !utf8.ValidString(r.Request) {
		return nil, errors.New("the request is not valid UTF-8")
	}
	if s != nil {
		r.Weights = s.Weights
		r.Setup = s.Setup
		if sampling, body, err := r.planSampling(); err == nil {
			r.Sampling = sampling
			return json.Marshal(body)
		}
	}

	return []byte(r.Request), nil
}

// Finish adds the response to a prepared receipt, which the caller then signs. sent is the body that the consumer got,
// streamed or not, whole or not. After an error the receipt is still true and can be signed, but it allows no audit.
func (s *Server) Finish(ctx context.Context, receipt *Receipt, sent []byte) (err error) {
	receipt.Response = Digest(sent)
	a := readCompletion(sent)
	if s == nil || len(a.entries) == 0 || a.other {
		return nil
	}
	if _, _, refusal := receipt.planSampling(); refusal != nil {
		return nil //nolint:nilerr // such a request gets a receipt without tokens
	}

	prompt, err := s.tokenizePrompt(ctx, receipt.Request)
	if err != nil {
		return err
	}

	tokens, err := s.alignTokens(ctx, receipt.Sampling, prompt, a)
	if err != nil {
		return err
	}

	// An honest provider does not sign a contradiction, which a llama.cpp that samples or reports in another way would
	// cause.
	full := *receipt
	full.Text = a.text
	full.Ended = a.ended
	full.Prompt = prompt
	full.Tokens = tokens
	if fault, err := s.findContradiction(ctx, &full); fault != "" {
		return cmp.Or(err, errors.New(fault))
	}

	*receipt = full
	return nil
}

// alignTokens returns the tokens of a response's text. llama.cpp does not report a token that ends inside a character,
// so it asks the model again. Of the tokens that fit such a gap, it takes the one that the seed chooses, or else the
// likeliest.
func (s *Server) alignTokens(
	ctx context.Context, sampling Sampling, prompt []int32, a completion,
) (tokens []Token, err error) {
	prefix := slices.Clone(prompt)
	rest := a.text
	draw := randomDraws(sampling.Seed)
	for _, reported := range a.entries {
		// An entry has all bytes that were sent with it. The token's own bytes are in its list.
		own := slices.IndexFunc(reported.Top, func(c entry) bool { return c.ID == reported.ID })
		endsResponse := len(reported.Bytes) == 0 && rest == ""
		if own < 0 || endsResponse {
			break // at the token that ends the response, or at one that Finish will miss
		}

		for gap := reported.Bytes[:max(len(reported.Bytes)-len(reported.Top[own].Bytes), 0)]; len(gap) > 0; {
			top, err := s.predict(ctx, prefix, true)
			if err != nil {
				return nil, err
			}

			fitting := slices.DeleteFunc(slices.Clone(top), func(c entry) bool {
				return len(c.Bytes) == 0 || !bytes.HasPrefix(gap, c.Bytes)
			})
			if len(fitting) == 0 {
				return nil, errors.New("llama.cpp omitted a low-probability token")
			}

			u := draw()
			drawn := func(c entry) bool { return sampling.allows(entry{ID: c.ID, Top: top}.toToken(), u) }
			c := fitting[max(slices.IndexFunc(fitting, drawn), 0)]
			tokens = append(tokens, Token{ID: c.ID})
			prefix = append(prefix, c.ID)
			gap = gap[len(c.Bytes):]
		}

		draw()
		tokens = append(tokens, reported.toToken())
		prefix = append(prefix, reported.ID)
		rest = rest[min(len(reported.Bytes), len(rest)):]
	}

	return tokens, nil
}
