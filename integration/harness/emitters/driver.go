// Drives the Go emitter; see ../test_emitters.py.
package main

import (
	"fmt"
	"io"
	"log"
	"os"
	"strconv"
	"strings"
	"sync"

	amberiotrace "./go"
)

var sample = map[string]any{
	"text": "\"\\\n\x00\x1f\u00e9\U0001f600", "none": nil, "yes": true, "list": []int64{-1, 1<<63 - 1},
}

func main() {
	trace, err := amberiotrace.Open(os.Args[1], os.Args[2])
	if err != nil {
		log.Fatal(err)
	}
	defer trace.Close()
	trace.Emit("Reserved", amberiotrace.Fields{"seq": 0})
	ticks, _ := strconv.Atoi(os.Args[3])
	var lanes sync.WaitGroup
	for lane, last := range os.Args[4:] {
		lanes.Add(1)
		go func(lane, last string) {
			defer lanes.Done()
			number, cause, _ := strings.Cut(last, ":")
			done, err := strconv.Atoi(number)
			for count := done + 1; count <= done+ticks; count++ {
				fields := amberiotrace.Fields{"lane": lane, "count": count, "sample": sample}
				if cause, err = trace.Emit("Tick", fields, cause); err != nil {
					return
				}
				fmt.Println(cause)
			}
		}(strconv.Itoa(lane), last)
	}
	lanes.Wait()
	fmt.Println("waiting")
	io.ReadAll(os.Stdin)
	trace.Emit("Last", nil)
}
