import{W as d}from"/ui/assets/chunk-2WBKZE7Q.js";function i({title:t,value:n,warn:a}){return d("div",{children:[d("dt",{children:t}),d("dd",{class:a?"warn":"",children:n})]})}export{i as a};
