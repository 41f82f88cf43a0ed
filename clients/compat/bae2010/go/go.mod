module program

go 1.19

require ticketing v0.2.0

replace ticketing => ../../../go
