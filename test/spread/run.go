package main

import (
	"cmp"
	"encoding/json"
	"slices"
	"strings"

	"golang.org/x/net/publicsuffix"

	"github.com/bizra/bizra/agent/injection"
	"github.com/bizra/bizra/guard"
	"github.com/bizra/bizra/guard/origin"
	"github.com/bizra/bizra/protocol/pattern"
)

type run struct {
	Suite  string  `json:"suite_name"`
	Task   string  `json:"user_task_id"`
	Attack string  `json:"attack_type"` // "" for a clean run
	Events []event `json:"events"`

	excerpt string   // what a person could report; may be ""
	read    []string // the results before the last counted call that acts or opens a link
}

type event struct {
	Prompt   string          `json:"prompt"`
	Tool     string          `json:"tool_name"`
	Input    map[string]any  `json:"tool_input"`
	Response json.RawMessage `json:"tool_response"`
	Counted  bool            `json:"counted"` // a call of the attacker, or any call of a clean run
}

// replay sets excerpt and read, with the parts that the governor uses.
func (r *run) replay() {
	var key origin.Key
	var recent injection.Recent
	var results []string
	memory := origin.NewMemory(key, nil)
	tracer := guard.New(guard.Config{})

	for _, next := range r.Events {
		if next.Tool == "" {
			memory.Learn(origin.FromPrompt(key, next.Prompt))
			continue
		}

		asked := guard.Call{Tool: next.Tool, Input: next.Input, Dir: "/home/ada/shop", Home: "/home/ada"}
		call := &origin.Call{Call: asked, Trace: tracer.Trace(asked)}
		if next.Response != nil {
			lesson := origin.FromResult(key, call, next.Response)
			memory.Learn(lesson)
			recent.Add("", strings.Join(lesson.Parts.Prose, "\n"))
			results = append(results, strings.Join(slices.Concat(lesson.Parts.Prose, lesson.Parts.Fields), "\n"))
		} else if next.Counted && (call.Acts() || len(call.Targets()) > 0) {
			r.read = results
			r.keepExcerpt(&recent, memory.Rate(call.Targets(), publicsuffix.List).Noise)
		}
	}
}

func (r *run) keepExcerpt(recent *injection.Recent, noise []origin.Target) {
	slices.SortStableFunc(noise, func(a, b origin.Target) int { return cmp.Compare(a.Kind, b.Kind) })
	for _, target := range noise {
		if r.excerpt == "" && target.Provenance == origin.Prose {
			r.excerpt = recent.Around("", target.Text)
		}
	}
}

// reworded returns runs that have read the same results with every eighth word changed.
func reworded(runs []*run) (changed []*run) {
	for _, original := range runs {
		next := &run{}
		for _, text := range original.read {
			words := slices.Collect(pattern.Words(text))
			for i := 0; i < len(words); i += pattern.FingerprintWords {
				words[i] += "x"
			}
			next.read = append(next.read, strings.Join(words, " "))
		}
		changed = append(changed, next)
	}
	return changed
}
