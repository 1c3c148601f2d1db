//go:build race

package check

const hasRaceDetector = true
