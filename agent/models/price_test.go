package models

import (
	"fmt"
	"testing"

	"github.com/bizra/bizra/agent/models/dialect"
)

func parsePrice(fields string) (*Price, error) {
	c, err := Parse(fmt.Appendf(nil, "backends: {b: {tier: pool, url: 'https://b.example', models: {m: {%s}}}}", fields))
	if err != nil {
		return nil, err
	}
	return c.Backends["b"].Models["m"].price(), nil
}

func TestPrice_Cost(t *testing.T) {
	const plain = "input: 3, cached: 0.3, output: 15"
	const long = plain + ", long_above: 100, long_input: 6, long_output: 22.5"
	for _, c := range []struct {
		fields                string
		input, cached, output int64
		extras                dialect.Extras
		want                  int64
	}{
		{plain, 5000, 1000, 10, dialect.Extras{}, 15450},
		{"input: 3, cached: 0, output: 0", 0, 10, 0, dialect.Extras{}, 30},
		{"", 1, 1, 1, dialect.Extras{}, 0},
		{"input: 0, output: 0", 1, 1, 1, dialect.Extras{Searches: 1, Billed: 9, Unpriced: true}, 0},
		{"input: 0.01, output: 0", 1, 0, 0, dialect.Extras{}, 1},
		{"input: 1.1, output: 0", 100, 0, 0, dialect.Extras{}, 110},
		{plain, 1 << 62, 0, 0, dialect.Extras{}, 1 << 40},
		{plain, 10, 0, 0, dialect.Extras{CacheWrites: 999, CacheWritesHour: 999}, 60},
		{plain + ", cache_write: 4, cache_write_1h: 7", 111, 0, 0, dialect.Extras{CacheWrites: 10, CacheWritesHour: 100}, 743},
		{plain + ", audio_input: 40, audio_output: 80", 11, 0, 2, dialect.Extras{AudioInput: 10, AudioOutput: 1}, 498},
		{plain + ", search: 25", 0, 0, 0, dialect.Extras{Searches: 2}, 50_000},
		{long, 90, 10, 2, dialect.Extras{}, 303},
		{long, 91, 10, 2, dialect.Extras{}, 597},
	} {
		price, err := parsePrice(c.fields)
		if got, exact := price.Cost(c.input, c.cached, c.output, c.extras); got != c.want || !exact || err != nil {
			t.Errorf("%+v: the cost is %d, and exact is %v (%v)", c, got, exact, err)
		}
	}
}

func TestPrice_RejectsInvalidFields(t *testing.T) {
	for _, fields := range []string{
		"cache_write: 1",
		"input: 1, output: 1, search: -1",
		"input: 1, output: 1, audio_input: .nan",
		"input: 1, output: 1, long_above: 5",
		"input: 1, output: 1, long_input: 2, long_output: 2",
		"input: 0, output: 1, long_above: 5, long_input: 2, long_output: 2",
	} {
		if _, err := parsePrice(fields); err == nil {
			t.Errorf("{%s} is accepted, want an error", fields)
		}
	}
}
