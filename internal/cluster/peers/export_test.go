package peers

var SeeToo = (*Hosts).seeToo
