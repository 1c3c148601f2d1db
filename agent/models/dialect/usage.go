package dialect

import (
	"cmp"
	"slices"
	"strconv"
	"strings"
)

// bytesPerToken is the usual length of a token, for estimates.
const bytesPerToken = 4

// Usage counts the tokens of a response.
type Usage struct {
	Input  int64 // without Cached
	Cached int64 // input that was read from the backend's cache
	Output int64
}

// Extras are the parts of a call that have another price than plain text.
type Extras struct {
	CacheWrites     int64 // tokens of the input, without CacheWritesHour
	CacheWritesHour int64 // tokens of the input that stay in the cache for an hour
	AudioInput      int64 // tokens of the input
	AudioOutput     int64 // tokens of the output
	Searches        int64

	Billed   int64 // the cost that the backend states, in millionths of a US dollar
	Unpriced bool  // the call used something for which there is no price, such as a second model
}

// counter is the meaning of a number in a backend's report of usage.
type counter int

const (
	countUnknown counter = iota
	countIgnored         // it is not billed, or another counter includes it at the same price
	countUnpriced
	countInput
	countOutput
	countTotal
	countReasoning
	countReads          // from the cache, under one of the names whose tokens the input includes
	countWrites         // to the cache, likewise
	countAnthropicReads // under Anthropic's name, whose tokens the input usually excludes
	countAnthropicWrites
	countMinuteWrites
	countHourWrites
	countAudioInput
	countAudioOutput
	countSearches
	countDollars
	countTicks // xAI's unit of money
	counters
)

// counterAt returns the meaning of the number at a path in a report. "in" and "out" are the details of either side.
func counterAt(path string) counter {
	switch path {
	case "prompt_tokens", "input_tokens":
		return countInput
	case "completion_tokens", "output_tokens":
		return countOutput
	case "total_tokens":
		return countTotal
	case "out.reasoning_tokens", "out.thinking_tokens", "reasoning_tokens":
		return countReasoning
	case "in.cached_tokens", "cached_tokens", "num_cached_tokens", "prompt_cache_hit_tokens":
		return countReads
	case "in.cache_write_tokens", "in.cache_creation_tokens", "in.cache_creation_input_tokens":
		return countWrites
	case "cache_read_input_tokens":
		return countAnthropicReads
	case "cache_creation_input_tokens":
		return countAnthropicWrites
	case "cache_creation.ephemeral_5m_input_tokens":
		return countMinuteWrites
	case "cache_creation.ephemeral_1h_input_tokens":
		return countHourWrites
	case "in.audio_tokens":
		return countAudioInput
	case "out.audio_tokens":
		return countAudioOutput
	case "server_tool_use.web_search_requests", "server_tool_use_details.web_search_requests",
		"web_search.num_requests", "num_search_queries":
		return countSearches
	case "cost", "cost.total_cost", "cost_details.upstream_inference_cost":
		return countDollars
	case "cost_in_usd_ticks":
		return countTicks
	case "out.image_tokens", "num_sources_used", "num_server_side_tools_used":
		return countUnpriced
	case "in.text_tokens", "in.image_tokens", "in.video_tokens", "out.text_tokens", "out.accepted_prediction_tokens",
		"out.rejected_prediction_tokens", "prompt_cache_miss_tokens", "server_tool_use.web_fetch_requests":
		return countIgnored
	}

	inPath := func(word string) bool { return strings.Contains(path, word) }
	if slices.ContainsFunc([]string{"_time", "time_to", "latency", "per_sec", "cost"}, inPath) {
		return countIgnored
	}
	return countUnknown
}

// report has the numbers of a backend by their meaning. None is negative.
type report [counters]float64

// read adds the numbers in v, which is at a path of the report. Of two with one meaning, the larger counts.
func (r *report) read(path string, v value) {
	const pathBytesMax, levelsMax = 200, 3 // each level scans its bytes again
	switch {
	case !v.isPresent() || path == "iterations":
	case len(path) > pathBytesMax || strings.Count(path, ".") > levelsMax:
		r[countUnknown] = 1
	case v.startsWith('{'):
		for _, m := range v.members {
			r.read(prefixOf(path)+cmp.Or(m.name, "unnamed"), v.child(m.raw))
		}
	case v.startsWith('['):
		for item := range v.items() {
			r.read(path+".item", item)
		}
	default:
		if number, err := strconv.ParseFloat(v.text(), 64); err == nil && number > 0 {
			meaning := counterAt(path)
			r[meaning] = max(r[meaning], number)
		}
	}
}

// prefixOf returns how the paths of an object's fields begin.
func prefixOf(path string) string {
	switch path {
	case "":
		return ""
	case "prompt_tokens_details", "input_tokens_details":
		return "in."
	case "completion_tokens_details", "output_tokens_details":
		return "out."
	}
	return path + "."
}

func (r *report) count(c counter) int64 { return int64(min(r[c], countMax)) }

// raiseTo sets each number to at least that of another report.
func (r *report) raiseTo(other *report) {
	for c := range r {
		r[c] = max(r[c], other[c])
	}
}

// cacheWrites returns all tokens that were written to the cache.
func (r *report) cacheWrites() int64 {
	return max(r.count(countWrites), r.count(countAnthropicWrites), r.count(countMinuteWrites)+r.count(countHourWrites))
}

// usage returns the tokens of a report. Providers disagree on what the input and the output include. So it chooses the
// reading in which the counts add up to the reported total.
func (r *report) usage(api API) Usage {
	input := r.count(countInput)
	output := r.count(countOutput)
	total := r.count(countTotal)
	reads := max(r.count(countReads), r.count(countAnthropicReads))
	writes := r.cacheWrites()

	// Reasoning that exceeds the output cannot be a part of it.
	if reasoning := r.count(countReasoning); reasoning > output {
		output += reasoning
	}

	onlyAnthropicNames := r[countReads]+r[countWrites] == 0
	likeAnthropic := onlyAnthropicNames && (api == Messages || total == 0 || reads+writes > input)
	hasBothNames := api == Messages && r[countAnthropicReads] > 0
	totalAddsCache := total == input+reads+writes+output && r.count(countReasoning) != reads+writes
	if likeAnthropic || hasBothNames || totalAddsCache || max(reads, writes) > input {
		input += writes
	} else {
		input -= reads
	}

	// xAI and Gemini count reasoning only in the total.
	rest := max(total-input-reads-output, 0)
	if api == Embeddings {
		return Usage{input + rest, reads, output}
	}
	return Usage{input, reads, output + rest}
}

func (r *report) extras() Extras {
	const ticksPerDollar = 1e10
	dollars := max(r[countDollars], r[countTicks]/ticksPerDollar)
	return Extras{
		CacheWrites:     r.cacheWrites() - r.count(countHourWrites),
		CacheWritesHour: r.count(countHourWrites),
		AudioInput:      r.count(countAudioInput),
		AudioOutput:     r.count(countAudioOutput),
		Searches:        r.count(countSearches),
		Billed:          int64(min(dollars*1e6, countMax)),
		Unpriced:        r[countUnpriced] > 0,
	}
}

// readIterations reads Anthropic's list of all passes. Its other counts leave out compactions and advisors.
func (r *report) readIterations(list value) {
	var sum report
	for iteration := range list.items() {
		var one report
		one.read("", iteration)
		if iteration.get("model").isPresent() {
			one[countUnpriced] = 1
		}

		for c := range sum {
			sum[c] += one[c]
		}
	}
	r.raiseTo(&sum)
}

// readHostedTools reads the tools that the provider has run and bills beside the tokens.
func (r *report) readHostedTools(doc value) {
	var used report
	for item := range doc.get("output").items() {
		switch item.get("type").text() {
		case "web_search_call":
			if cmp.Or(item.get("action").get("type").text(), "search") == "search" {
				used[countSearches]++
			}
		case "file_search_call", "code_interpreter_call", "image_generation_call", "shell_call_output":
			used[countUnpriced]++
		}
	}
	if doc.get("container").isPresent() || doc.get("delta").get("container").isPresent() {
		used[countUnpriced]++
	}

	used.read("", doc.get("tool_usage"))
	r.raiseTo(&used)
}

// hasSpecialRate reports whether a response or its usage names a class of service with other prices, such as
// "priority".
func hasSpecialRate(v value) bool {
	usual := []string{"", "auto", "default", "standard", "on_demand", "global", "not_available"}
	return slices.ContainsFunc([]string{"service_tier", "speed", "inference_geo"}, func(name string) bool {
		return !slices.Contains(usual, v.get(name).text())
	})
}

// readUsage reads the counts in a response or an event of any API. Odd counts hide no tool call, so they make the usage
// an estimate, and do not break the response.
func (s *reader) readUsage(doc value) {
	if !doc.isPresent() {
		return
	}

	doc = doc.withOwnFault()
	if groq := doc.get("x_groq"); groq.get("usage").isPresent() {
		doc = groq
	}
	usage := doc.get("usage")

	var got report
	if usage.isPresent() {
		got.read("", usage)
		got.readIterations(usage.get("iterations"))
		got.readHostedTools(doc)
	} else if timings := doc.get("timings"); timings.isPresent() { // llama.cpp sends these without being asked
		got.read("cached_tokens", timings.get("cache_n"))
		got.read("input_tokens", timings.get("prompt_n"))
		got.read("output_tokens", timings.get("predicted_n"))
		got[countInput] += got[countReads]
	}

	ofSeveralModels := doc.get("usage_breakdown").get("models").isPresent()
	if ofSeveralModels || hasSpecialRate(doc) || hasSpecialRate(usage) {
		got[countUnpriced] = 1
	}
	if *doc.fault != nil {
		got[countUnknown] = 1
	}

	// The counts of a stream only grow, except that some backends learn late how much of the input was cached.
	s.reported.raiseTo(&got)
	if got[countInput] > 0 || (got[countAnthropicReads] > 0 && usage.get("input_tokens").isPresent()) {
		s.reported[countInput] = got[countInput]
	}
	if got[countOutput] > 0 {
		s.lastCountEvent = s.events
	}
}

// countUsage sets the usage of a response that has ended, and estimates what the backend did not report.
func (s *reader) countUsage() {
	r := s.request
	s.Usage = s.reported.usage(r.API)
	s.Extras = s.reported.extras()
	s.Estimated = s.reported[countUnknown] > 0

	// Counting the words takes time, and is rarely needed.
	input := s.Input + s.Cached
	if input > 0 && input < r.EstimatedInput() {
		s.PromptCut = input < r.minTokens()
	}
	if s.Failure != nil && s.textBytes == 0 {
		return
	}

	// OpenAI's search models bill a search for each request, and do not report it.
	if r.doc.withOwnFault().get("web_search_options").isPresent() {
		s.Extras.Searches = max(s.Extras.Searches, 1)
	}
	if input == 0 {
		s.Input = r.EstimatedInput()
		s.Estimated = true
	}

	lacksFinalCount := s.Output == 0 || !s.Complete || s.lastTextEvent > s.lastCountEvent
	if r.API != Embeddings && lacksFinalCount {
		s.Output = max(s.Output, s.pieces, s.textBytes/bytesPerToken)
		s.Estimated = true
		s.MayHideOutput = !s.showsAllOutput()
	}
}

// showsAllOutput reports whether a stream is known to have no hidden reasoning. Only Chat does not announce that.
func (s *reader) showsAllOutput() bool {
	if s.request.API == Chat {
		return s.stream && s.request.doc.withOwnFault().get("reasoning_effort").text() == "none"
	}
	return s.stream && !s.hasReasoned && (s.textBytes > 0 || len(s.calls) > 0)
}
