package ntu

import (
	"math"
	"math/rand/v2"
	"slices"
	"testing"

	"pgregory.net/rapid"
)

// These tests check the bounds that docs/spec/governance.md derives under "How fast the NTU converges".

// beliefTarget returns the value toward which a full window moves the belief.
func beliefTarget(c Config, window []float64) float64 {
	c = c.withDefaults()
	c.Gamma = 0
	return naiveState(c, window).Belief
}

// N3: after any history, constant input shrinks the distance to the limit by the factor γ each time.
func TestConvergence_ConstantInputIsGeometric(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		c := drawConfig(t)
		u := mustNew(t, c)
		for _, v := range rapid.SliceOfN(rapid.Float64Range(0, 1), 0, 20).Draw(t, "history") {
			mustObserve(t, &u, v)
		}

		v := rapid.Float64Range(0, 1).Draw(t, "v")
		limit := beliefTarget(c, slices.Repeat([]float64{v}, c.Window))
		for k := 1; k <= 60; k++ {
			distance := math.Abs(mustObserve(t, &u, v).Belief - limit)
			if bound := math.Pow(u.gamma, float64(k-c.Window+1)); distance > bound+1e-12 {
				t.Fatalf("after %d observations, belief is %v from its limit; want at most %v", k, distance, bound)
			}
		}
	})
}

// N4: the change of belief falls below ε, for any weights.
func TestConvergence_ConstantInputWithAnyWeights(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		c := drawConfig(t)
		v := rapid.Float64Range(-1, 2).Draw(t, "v")
		epsilon := rapid.Float64Range(0.002, 1).Draw(t, "epsilon")
		got, err := Converge(c, []float64{v}, epsilon, 1_000_000)
		if err != nil {
			t.Fatal(err)
		}
		if bound := 2 + 1/epsilon; !got.Converged || float64(got.Iterations) > bound {
			t.Fatalf("%+v, want at most %v observations", got, bound)
		}
	})
}

// N5 and N6: with a fair coin as input, belief keeps scattering, but its mean is within ε of μ after 2w/ε²
// observations.
func TestConvergence_NoisyInputOnlyInMean(t *testing.T) {
	const w, runs = WindowDefault, 50
	mu := 0.0
	for tosses := range 1 << w {
		window := make([]float64, w)
		for i := range window {
			window[i] = float64(tosses >> i & 1)
		}
		mu += beliefTarget(Config{}, window) / (1 << w)
	}

	floor := BetaDefault * (priorHigh - priorLow) / 2 / math.Sqrt(1-GammaDefault*GammaDefault)
	coin := rand.New(rand.NewPCG(1, 2))
	for _, epsilon := range []float64{0.1, 0.05} {
		n := math.Ceil(2 * w / (epsilon * epsilon))
		var meanError, beliefError float64 // mean squared distances from μ
		for range runs {
			u, mean := mustNew(t, Config{}), 0.0
			for range int(n) {
				distance := mustObserve(t, &u, float64(coin.IntN(2))).Belief - mu
				mean += distance / n
				beliefError += distance * distance / n / runs
			}
			meanError += mean * mean / runs
		}

		meanError, beliefError = math.Sqrt(meanError), math.Sqrt(beliefError)
		t.Logf("%v observations: the mean is %.4f from μ = %.4f, and a belief %.4f; the floor is %.4f",
			n, meanError, mu, beliefError, floor)
		if meanError > epsilon || beliefError < floor {
			t.Errorf("want at most %v for the mean, and at least the floor for a belief", epsilon)
		}
	}
}

// N7: an observation reads only the latest and the two oldest values in the window, whatever its size.
func TestObserve_ReadsThreeValues(t *testing.T) {
	u := mustNew(t, Config{Window: WindowMax})
	values := rand.New(rand.NewPCG(1, 2))
	for k := range 100 {
		damaged := u
		for i := uint8(2); i+1 < u.count; i++ {
			damaged.ring[(u.next-u.count+i)&ringMask] = math.NaN()
		}
		v := values.Float64()
		if got, want := mustObserve(t, &damaged, v), mustObserve(t, &u, v); got != want {
			t.Fatalf("observation %d gives %+v without the other values, want %+v", k, got, want)
		}
	}
}
