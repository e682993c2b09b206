import{H as e}from"/ui/assets/chunk-DHR4S5B3.js";var r=t=>t==="default"?"":` --keyspace ${e(t)}`,o=t=>t.length>200||t.includes(`
`)?"--file value.txt":e(t)||"''";export{r as a,o as b};
