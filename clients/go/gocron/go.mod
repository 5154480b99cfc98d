module tenure.example/tenure/gocron

go 1.27

require (
	github.com/go-co-op/gocron/v2 v2.16.1
	github.com/google/uuid v1.6.0
	tenure.example/tenure v0.2.0
)

require (
	github.com/jonboulle/clockwork v0.5.0 // indirect
	github.com/robfig/cron/v3 v3.0.1 // indirect
)

replace tenure.example/tenure => ../
