package main

import (
	"bytes"
	"fmt"
	"time"
)

// overloadPoint is the result at one multiple of the capacity. Rates are in messages a second.
type overloadPoint struct {
	load, accepted, completed    float64
	onsetCompleted               float64
	p99, onsetP99                time.Duration
	lightFailures, otherFailures float64
}

func (p overloadPoint) sample() sample {
	return sample{figures: []figure{
		{"Accepted messages", "1/s", p.accepted, 0, 0},
		{"Completed messages", "1/s", p.completed, 0, 0},
		{"Response to a push, p99", "s", p.p99.Seconds(), 5, 5},
		{"Onset: completed messages", "1/s", p.onsetCompleted, 0, 0},
		{"Onset: response to a push, p99", "s", p.onsetP99.Seconds(), 5, 5},
		{"Failed pushes of the light tenant", "", p.lightFailures, 0, 0},
		{"Errors other than refusals with outcome none and Retry-After", "", p.otherFailures, 0, 0},
	}}
}

// overloadPlot draws an SVG with the first three figures of the points over their load.
func overloadPlot(points []overloadPoint) []byte {
	const panels, left, width, height, top = 3, 48, 220, 160, 36
	var b bytes.Buffer
	line := func(format string, args ...any) { fmt.Fprintf(&b, format+"\n", args...) }
	line(`<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 %d %d" font-family="sans-serif" font-size="12">`, panels*(left+width)+20, top+height+50)
	line(`<title>Overload</title><rect width="100%%" height="100%%" fill="white"/>`)
	line(`<text x="50%%" y="%d" text-anchor="middle">Offered load, in multiples of the capacity</text>`, top+height+40)
	for i, f := range points[0].sample().figures[:panels] {
		highest, curve := 0.0, ""
		for _, p := range points {
			highest = max(highest, p.sample().figures[i].value)
		}
		ticks, fraction := axis(highest, false)
		line(`<g transform="translate(%d %d)"><text y="-14" font-weight="bold">%s (%s)</text>`, left+i*(left+width), top, f.name, f.unit)
		for _, v := range ticks {
			line(`<path d="M0 %.1fh%d" stroke="#ccc"/><text x="-6" y="%.1[1]f" dy="4" text-anchor="end">%.0[3]f</text>`, height*(1-fraction(v)), width, v)
		}
		for _, p := range points {
			x, y := width*p.load/points[len(points)-1].load, height*(1-fraction(p.sample().figures[i].value))
			curve += fmt.Sprintf("%.1f,%.1f ", x, y)
			line(`<circle cx="%.1f" cy="%.1f" r="3" fill="#1f5fbf"/><text x="%.1f" y="%d" text-anchor="middle">%g</text>`, x, y, x, height+18, p.load)
		}
		line(`<polyline fill="none" stroke="#1f5fbf" stroke-width="1.5" points=%q/></g>`, curve)
	}
	line(`</svg>`)
	return b.Bytes()
}
