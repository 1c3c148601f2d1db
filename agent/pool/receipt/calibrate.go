package receipt

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

const calibrationPrompts = `Explain how a hash table works.|Write a Python function that merges two sorted lists.|` +
	`Why is the sky blue?|Write a short story about a lighthouse.|What are the causes of inflation?|` +
	`Describe how to bake bread.|Compare TCP and UDP.|Write an email to a landlord.|Plan three days in Lisbon.|` +
	`Write a poem about rain.|What is 120 km in 90 minutes?|Erkläre die Schachregeln.`

// Calibration says how much two honest set-ups differ at one position, for one file of weights.
type Calibration struct {
	Mean      float64 `json:"mean"`
	Deviation float64 `json:"deviation"`
	Positions int     `json:"positions"`
}

// Threshold returns the largest honest mean of n positions. The positions of a response are not independent, and other
// set-ups differ more than the measured one, so it adds half of the mean to four standard errors.
func (c *Calibration) Threshold(n int) float64 {
	return 1.5*c.Mean + 4*c.Deviation/math.Sqrt(float64(n))
}

// GenerateSamples returns unsigned receipts for twelve fixed prompts.
func (s *Server) GenerateSamples(ctx context.Context, progress func(done, all int)) (samples []*Receipt, err error) {
	prompts := strings.Split(calibrationPrompts, "|")
	for i, prompt := range prompts {
		progress(i, len(prompts))
		r := &Receipt{
			Call:    prompt,
			Path:    chatPath,
			Request: fmt.Sprintf(`{"messages":[{"role":"user","content":%q}],"max_tokens":20}`, prompt),
		}

		body, _ := s.Prepare(r)
		var response json.RawMessage
		if err := s.call(ctx, chatPath, json.RawMessage(body), &response); err != nil {
			return nil, err
		}
		if err := s.Finish(ctx, r, response); err != nil {
			return nil, err
		}
		samples = append(samples, r)
	}

	return samples, nil
}

// Calibrate compares all positions of the samples of another set-up. The auditor must run that one too, with the same
// weights.
func (s *Server) Calibrate(
	ctx context.Context, samples []*Receipt, progress func(done, all int),
) (*Calibration, error) {
	var all []float64
	for i, r := range samples {
		progress(i, len(samples))
		if r.Weights != s.Weights {
			return nil, errors.New("the two servers have different weights: run both with the same file")
		}
		differences, err := s.comparePositions(ctx, r, r.choosePositions(len(r.Tokens)), func(int, int) {})
		if err != nil {
			return nil, err
		}
		all = append(all, differences...)
	}

	if len(all) == 0 || slices.Contains(all, 0) {
		return nil, errors.New("the two servers returned identical results or no results: " +
			"run the second server on a different CPU or with -fa off")
	}

	c := &Calibration{Mean: mean(all), Positions: len(all)}
	for _, d := range all {
		c.Deviation = math.Hypot(c.Deviation, (d-c.Mean)/math.Sqrt(float64(len(all))))
	}
	return c, nil
}

func (s *Server) calibrationFile(home string) string {
	return filepath.Join(home, "calibration-"+strings.TrimPrefix(s.Weights, "sha256:")+".json")
}

// SaveCalibration keeps the calibration of the server's weights in a home.
func (s *Server) SaveCalibration(home string, c *Calibration) error {
	text, _ := json.Marshal(c) // its numbers are between 0 and 1
	return os.WriteFile(s.calibrationFile(home), text, 0o600)
}

// LoadCalibration returns the calibration of the server's weights, or nil if the home has none that it can read.
func (s *Server) LoadCalibration(home string) (c *Calibration) {
	if text, err := os.ReadFile(s.calibrationFile(home)); err != nil || json.Unmarshal(text, &c) != nil {
		return nil
	}
	return c
}
