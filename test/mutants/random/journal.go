package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"os"
	"time"
)

// trial is one run of one test.
type trial struct {
	Test   string // [test.id]
	Mutant string // its name, or "" for the traced run without one
}

// result is the outcome of a trial.
type result struct {
	trial

	Failed  bool
	Took    time.Duration
	Reaches []string // of a traced run: the mutants that would have changed a condition
}

// journal keeps each result as a line of JSON, so that an interrupted run can continue.
type journal struct {
	file    *os.File
	results map[trial]result
}

func openJournal(path string) (*journal, error) {
	file, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE|os.O_APPEND, 0o600) //nolint:gosec // the user's choice
	if err != nil {
		return nil, err
	}
	text, err := io.ReadAll(file)
	if err != nil {
		return nil, errors.Join(err, file.Close())
	}

	results := map[trial]result{}
	for line := range bytes.Lines(text) {
		// The trial of a line that was cut off is repeated.
		var res result
		if json.Unmarshal(line, &res) == nil {
			results[res.trial] = res
		}
	}
	return &journal{file: file, results: results}, nil
}

func (j *journal) add(res result) error {
	j.results[res.trial] = res
	return json.NewEncoder(j.file).Encode(res)
}
